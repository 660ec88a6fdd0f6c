//! Between versions, a value arrives unchanged, or the call is refused, or the check reports a breaking change.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
};

use rpcnet::{
    InProcessChannel,
    prelude::*,
    schema::{Report, Schema, Severity, check},
};
use serde::{Serialize, de::DeserializeOwned};

use super::SharedNames;

trait Message: Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Message for T {}

/// The strings are the JSON of the values in the version of the server.
#[rpc_trait(name = T::MIRROR)]
trait Mirror<T> {
    async fn put(&self, value: T) -> Result<String, ()>;
    async fn get(&self, json: String) -> Result<T, ()>;
}

struct Service;

impl<T: Message> Mirror<T> for Service {
    async fn put(&self, value: T) -> Result<String, ()> {
        Ok(to_json(&value))
    }

    async fn get(&self, json: String) -> Result<T, ()> {
        Ok(from_json(&json))
    }
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap()
}

fn sum_of_numbers(json: &str) -> f64 {
    json.split(|letter: char| !letter.is_ascii_digit() && letter != '.').flat_map(str::parse::<f64>).sum()
}

fn from_json<T: DeserializeOwned>(json: &str) -> T {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"))
}

/// The JSON of the value that has arrived in an argument and in a result, unless the call was refused.
type Arrivals = Pin<Box<dyn Future<Output = [Option<String>; 2]>>>;

struct Version {
    schema: Schema,
    server: InProcessChannel,
    /// Calls a server with the JSON of one value in the version of the client and in that of the server.
    call: fn(InProcessChannel, [Option<String>; 2]) -> Arrivals,
    /// Returns `None` if the type cannot hold the value.
    normalize: fn(&str) -> Option<String>,
    /// A value, in which `$0` and `$1` stand for numbers.
    template: &'static str,
}

/// Returns the schema as `rpcnet schema check` gets it.
fn read_file(schema: &Schema) -> Schema {
    Schema::from_json(&schema.to_detailed_json()).unwrap()
}

fn version<T: Message>(template: &'static str) -> Version {
    Version {
        schema: read_file(&Schema::of::<MirrorClient<T>>()),
        server: InProcessChannel::new(MirrorServer::<_, T>::new(Service)).unwrap(),
        call: |server, [own, other]| {
            Box::pin(async move {
                let client = MirrorClient::<T, _>::new(server);
                let put = async { client.put(from_json(&own?)).await.ok() };
                let get = async { client.get(other?).await.ok().map(|value| to_json(&value)) };
                [put.await, get.await]
            })
        },
        normalize: |json| {
            let held = to_json(&serde_json::from_str::<T>(json).ok()?);
            (sum_of_numbers(&held) == sum_of_numbers(json)).then_some(held)
        },
        template,
    }
}

messages! {
    struct Order { unit_price: Option<u32>, count: u32 }
    #[serde(rename_all = "camelCase")] struct CamelCase { unit_price: Option<u32>, count: u32 }
    struct Renamed { cost: Option<u32>, count: u32 }
    struct Aliased { #[serde(alias = "unit_price")] cost: Option<u32>, count: u32 }
    struct RenamedAndWidened { cost: Option<u64>, count: u32 }
    struct RenamedWithDefault { unit_price: Option<u32>, #[serde(default)] amount: u32 }
    struct Reordered { count: u32, unit_price: Option<u32> }
    struct Added { unit_price: Option<u32>, count: u32, note: Option<String> }
    struct Required { unit_price: u32, count: u32 }
    struct Narrowed { unit_price: Option<u8>, count: u8 }
    #[serde(deny_unknown_fields)] struct Strict { cost: Option<u32>, count: u32 }
    struct Positional(Option<u32>, u32);
    struct Wrapped(Order);
    struct Flattened { #[serde(flatten)] order: Order }
    struct LeftOutZero { #[serde(default, skip_serializing_if = "is_zero")] count: u32 }
    struct OptionalCount { count: Option<u32> }

    enum State { Open, Paid(u32) }
    enum MoreStates { Closed, Paid(u32), Open }
    #[serde(rename_all = "snake_case")] enum LowerCase { Open, Paid(u32) }
    enum AliasedState { #[serde(alias = "Open")] Pending, Paid(u32) }
    #[serde(tag = "type", content = "value")] enum Adjacent { Open, Paid(u32) }
    enum Tolerant { Open, #[serde(other)] Unknown }
    enum TolerantRenamed { Pending, #[serde(other)] Unknown }
    enum TolerantAliased { #[serde(alias = "Open")] Pending, #[serde(other)] Unknown }

    struct Discounted<D> { count: u32, #[serde(flatten)] discount: Option<D> }
    enum Discount { Percent(u8) }
    enum MoreDiscounts { Percent(u32), Coupon(u32) }
    #[serde(tag = "kind")] enum Tagged { Percent { value: u32 } }
    #[serde(tag = "kind")] enum MoreTagged { Percent { value: u32 }, Coupon { value: u32 } }
    #[serde(rename_all = "snake_case")] enum LowerDiscounts { Percent(u32), Free }
    enum AliasedDiscount { #[serde(alias = "Percent")] Rate(u8) }
    #[serde(untagged)] enum Untagged { Percent { value: u32 } }
    #[serde(untagged)] enum MoreUntagged { Percent { value: u32 }, Coupon { code: u32 } }
    struct WithState<S> { state: S }
    struct WithReason { reason: String, state: u32 }
    struct Noted<D> { count: u32, note: Option<String>, #[serde(flatten)] discount: Option<D> }
    #[serde(tag = "kind")] enum Event<T> { Placed(T) }
    struct WithStatus { status: Option<String> }
    struct FlattenedRenamed { #[serde(flatten)] order: Renamed }
    #[serde(tag = "kind")] enum TaggedTolerant { Open, #[serde(other)] Unknown }
    #[serde(tag = "kind")] enum TaggedRenamed { Pending, #[serde(other)] Unknown }

    #[serde(untagged)] enum Target<T> { Full { id: u32, force: T }, Id { id: u32 } }
    #[serde(untagged)] enum TargetWithReason { Full { id: u32, force: u32, reason: u32 }, Id { id: u32 } }
    #[serde(untagged)] enum TargetReordered { Id { id: u32 }, Full { id: u32, force: u32 } }
    #[serde(untagged)] enum Key { Id { id: u32 }, Name(String) }
    #[serde(untagged)] enum KeyOrRange { Range { id: u32, to: u32 }, Id { id: u32 }, Name(String) }
    #[serde(untagged)] enum Either<A, B> { First(A), Second(B) }
    struct Price { unit_price: u32 }
    struct ById { id: u32, count: Option<u32> }
    struct ByCount { count: u32, price: Option<u32> }
    struct Beside<T> { count: u32, #[serde(flatten)] rest: T }
    struct Unflattened<D> { count: u32, discount: Option<D> }
    #[serde(tag = "kind", content = "data")] enum AdjacentEvent<T> { Placed(T) }
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Returns pairs of versions whose templates are the same value.
fn edits() -> Vec<[Version; 2]> {
    const ORDER: &str = r#"{"unit_price":$0,"count":$1}"#;
    const COST: &str = r#"{"cost":$0,"count":$1}"#;
    const PERCENT: &str = r#"{"count":$0,"Percent":$1}"#;
    const PLACED: &str = r#"{"kind":"Placed","unit_price":$0,"count":$1}"#;
    const OPEN: &str = r#""Open""#;
    const PAID: &str = r#"{"Paid":$0}"#;
    let order = |other| [version::<Order>(ORDER), other];

    vec![
        order(version::<CamelCase>(r#"{"unitPrice":$0,"count":$1}"#)),
        order(version::<Renamed>(COST)),
        order(version::<Aliased>(COST)),
        order(version::<RenamedAndWidened>(COST)),
        order(version::<Strict>(COST)),
        order(version::<RenamedWithDefault>(r#"{"unit_price":$0,"amount":$1}"#)),
        order(version::<Reordered>(ORDER)),
        order(version::<Added>(ORDER)),
        order(version::<Required>(ORDER)),
        order(version::<Narrowed>(ORDER)),
        order(version::<Positional>("[$0,$1]")),
        order(version::<Wrapped>(ORDER)),
        order(version::<Flattened>(ORDER)),
        order(version::<Option<Order>>(ORDER)),
        order(version::<BTreeMap<String, u32>>(ORDER)),
        order(version::<serde_json::Value>(ORDER)),
        [version::<LeftOutZero>(r#"{"count":$0}"#), version::<OptionalCount>(r#"{"count":$0}"#)],
        [version::<State>(PAID), version::<MoreStates>(PAID)],
        [version::<State>(PAID), version::<LowerCase>(r#"{"paid":$0}"#)],
        [version::<State>(OPEN), version::<AliasedState>(r#""Pending""#)],
        [version::<State>(PAID), version::<Adjacent>(r#"{"type":"Paid","value":$0}"#)],
        [version::<State>(OPEN), version::<String>(OPEN)],
        [version::<Tolerant>(OPEN), version::<TolerantRenamed>(r#""Pending""#)],
        [version::<Tolerant>(OPEN), version::<TolerantAliased>(r#""Pending""#)],
        [version::<u32>("$0"), version::<u8>("$0")],
        [version::<u32>("$0"), version::<f32>("$0")],
        [version::<u32>("$0"), version::<String>(r#""$0""#)],
        [version::<f64>("$0.5"), version::<f32>("$0.5")],
        [version::<Vec<u32>>("[$0,$1]"), version::<(u32, u32)>("[$0,$1]")],
        [version::<Vec<u32>>("[$0]"), version::<BTreeSet<u32>>("[$0]")],
        [version::<Vec<u32>>("[$0,$1]"), version::<Bytes>("[$0,$1]")],
        [version::<BTreeMap<String, u32>>(r#"{"$0":$1}"#), version::<BTreeMap<u32, u32>>(r#"{"$0":$1}"#)],
        [
            version::<WithStatus>(r#"{"status":"Open"}"#),
            version::<WithState<Option<State>>>(r#"{"state":"Open"}"#),
        ],
        [version::<Discounted<Discount>>(PERCENT), version::<Discounted<MoreDiscounts>>(PERCENT)],
        [
            version::<Discounted<Discount>>(PERCENT),
            version::<Discounted<LowerDiscounts>>(r#"{"count":$0,"percent":$1}"#),
        ],
        [
            version::<Discounted<Discount>>(PERCENT),
            version::<Discounted<AliasedDiscount>>(r#"{"count":$0,"Rate":$1}"#),
        ],
        [version::<Event<Order>>(PLACED), version::<Event<Narrowed>>(PLACED)],
        [
            version::<Event<Order>>(PLACED),
            version::<Event<Renamed>>(r#"{"kind":"Placed","cost":$0,"count":$1}"#),
        ],
        order(version::<FlattenedRenamed>(COST)),
        [version::<Flattened>(ORDER), version::<FlattenedRenamed>(COST)],
        [version::<TaggedTolerant>(r#"{"kind":"Open"}"#), version::<TaggedRenamed>(r#"{"kind":"Pending"}"#)],
    ]
}

/// Returns further pairs, in which serde's buffer changes a value. An empty template stands for a value that the version lacks.
fn edits_in_buffers() -> Vec<[Version; 2]> {
    const FULL: &str = r#"{"id":$0,"force":$1}"#;
    const BESIDE: &str = r#"{"count":1,"id":$0,"force":$1}"#;
    const STATE: &str = r#"{"kind":"Placed","state":$0}"#;
    const LARGE: &str = r#"{"kind":"Placed","state":9007199254740993}"#;
    const BOTH: &str = r#"{"id":$0,"count":$1}"#;

    vec![
        [version::<Target<u32>>(FULL), version::<TargetWithReason>(r#"{"id":$0,"force":$1,"reason":0}"#)],
        [version::<Target<u32>>(FULL), version::<TargetReordered>("")],
        [version::<Target<u32>>(FULL), version::<Target<u8>>(FULL)],
        [version::<Beside<Target<u32>>>(BESIDE), version::<Beside<TargetReordered>>("")],
        [version::<Key>(""), version::<KeyOrRange>(r#"{"id":$0,"to":$1}"#)],
        [version::<Either<u32, f32>>("$0"), version::<Either<f32, u32>>("$0")],
        [version::<Either<ById, ByCount>>(BOTH), version::<Either<ByCount, ById>>("")],
        [
            version::<Discounted<WithState<u32>>>(r#"{"count":$0,"state":$1}"#),
            version::<Unflattened<WithState<u32>>>(r#"{"count":$0,"discount":{"state":$1}}"#),
        ],
        [
            version::<Discounted<Discount>>(r#"{"count":$0,"Percent":$1}"#),
            version::<Unflattened<Discount>>(r#"{"count":$0,"discount":{"Percent":$1}}"#),
        ],
        [
            version::<Order>(r#"{"count":$0,"unit_price":$1}"#),
            version::<Unflattened<Price>>(r#"{"count":$0,"discount":{"unit_price":$1}}"#),
        ],
        [
            version::<AdjacentEvent<WithState<Option<u32>>>>(r#"{"kind":"Placed","data":{"state":$0}}"#),
            version::<Event<WithState<Option<u32>>>>(STATE),
        ],
        [version::<Event<WithState<u64>>>(LARGE), version::<Event<WithState<f64>>>("")],
        [version::<Event<WithState<f64>>>(STATE), version::<Event<WithState<f32>>>(STATE)],
    ]
}

/// Returns whether the report has a change of this method for which `rpcnet schema check` exits with 1.
fn is_breaking(report: &Report, method: &str) -> bool {
    report
        .changes
        .iter()
        .any(|change| change.location.contains(method) && change.severity == Severity::Breaking)
}

#[tokio::test]
async fn no_edit_of_a_type_changes_a_value_without_a_report() {
    let mut rng = fastrand::Rng::with_seed(1);
    let (mut unchanged, mut refused, mut reported) = (0, 0, 0);

    for [first, second] in edits().iter().chain(&edits_in_buffers()) {
        for (client, server) in [(first, second), (second, first)] {
            assert_eq!(check(&client.schema, &client.schema).changes, []);
            let reports = [check(&client.schema, &server.schema), check(&server.schema, &client.schema)];

            for round in 0..8 {
                let mut number = || rng.u32(..) >> rng.choice([0, 16, 24, 24]).unwrap();
                let [a, b] = [number() * u32::from(round > 0), number()].map(|number| number.to_string());
                let texts = [client, server].map(|version| {
                    (version.normalize)(&version.template.replace("$0", &a).replace("$1", &b))
                });
                let arrivals = (client.call)(server.server.clone(), texts.clone()).await;

                for ((arrived, expected), method) in
                    arrivals.iter().zip(texts.iter().rev()).zip(["/put", "/get"])
                {
                    if arrived.is_none() {
                        refused += 1;
                    } else if arrived == expected {
                        unchanged += 1;
                    } else {
                        for report in &reports {
                            assert!(
                                is_breaking(report, method),
                                "{method} of {texts:?}: {arrived:?} has arrived\n{report}"
                            );
                        }
                        reported += 1;
                    }
                }
            }
        }
    }
    assert!(unchanged > 300 && refused > 100 && reported > 100, "{unchanged} {refused} {reported}");
}

#[test]
fn each_edit_that_a_buffer_hides_is_breaking_in_both_directions() {
    for (index, [first, second]) in edits_in_buffers().iter().enumerate() {
        for report in [check(&first.schema, &second.schema), check(&second.schema, &first.schema)] {
            assert!(is_breaking(&report, "/put") && is_breaking(&report, "/get"), "edit {index}: {report}");
        }
    }
}

/// Returns the values that an old server gets from a new client, and that an old client gets from a new server.
async fn read_as_old<Old: Message, New: Message>(json: &str) -> [Option<String>; 2] {
    let (old, new) = (version::<Old>(""), version::<New>(""));
    let [in_argument, _] = (new.call)(old.server, [Some(json.to_owned()), None]).await;
    let [_, in_result] = (old.call)(new.server, [None, Some(json.to_owned())]).await;
    [in_argument, in_result]
}

#[tokio::test]
async fn an_unknown_value_in_a_flattened_option_is_refused() {
    let external = read_as_old::<Discounted<Discount>, Discounted<MoreDiscounts>>;
    let tagged = read_as_old::<Discounted<Tagged>, Discounted<MoreTagged>>;
    let nested = read_as_old::<Discounted<WithState<State>>, Discounted<WithState<MoreStates>>>;

    assert_eq!(external(r#"{"count":1,"Coupon":5}"#).await, [None, None]);
    assert_eq!(external(r#"{"count":1,"Percent":300}"#).await, [None, None]);
    assert_eq!(tagged(r#"{"count":1,"kind":"Coupon","value":5}"#).await, [None, None]);
    assert_eq!(nested(r#"{"count":1,"state":"Closed"}"#).await, [None, None]);

    let lower_case = read_as_old::<Discounted<Discount>, Discounted<LowerDiscounts>>;
    let untagged = read_as_old::<Discounted<Untagged>, Discounted<MoreUntagged>>;
    let required = read_as_old::<Discounted<WithReason>, Discounted<WithState<u32>>>;
    let other_type = read_as_old::<Discounted<WithState<u32>>, Discounted<WithState<Vec<u32>>>>;
    let in_map = read_as_old::<BTreeMap<u8, Discounted<Tagged>>, BTreeMap<u8, Discounted<MoreTagged>>>;

    assert_eq!(lower_case(r#"{"count":1,"percent":5}"#).await, [None, None]);
    assert_eq!(lower_case(r#"{"count":1,"free":null}"#).await, [None, None]);
    assert_eq!(untagged(r#"{"count":1,"code":5}"#).await, [None, None]);
    assert_eq!(required(r#"{"count":1,"state":5}"#).await, [None, None]);
    assert_eq!(other_type(r#"{"count":1,"state":[5]}"#).await, [None, None]);
    assert_eq!(in_map(r#"{"7":{"count":1,"kind":"Coupon","value":5}}"#).await, [None, None]);

    for json in [r#"{"count":1}"#, r#"{"count":1,"Percent":5}"#] {
        assert_eq!(external(json).await, arrives(json));
    }
}

fn arrives(json: &str) -> [Option<String>; 2] {
    [Some(json.to_owned()), Some(json.to_owned())]
}

fn arrives_as_result(json: &str) -> [Option<String>; 2] {
    [None, Some(json.to_owned())]
}

#[tokio::test]
async fn a_new_field_beside_a_flattened_option_of_a_result_is_ignored_unless_it_can_be_a_variant() {
    const NOTED: &str = r#"{"count":1,"note":"Coupon"}"#;
    assert_eq!(
        read_as_old::<Discounted<Tagged>, Noted<Tagged>>(NOTED).await,
        arrives_as_result(r#"{"count":1}"#)
    );
    assert_eq!(
        read_as_old::<Discounted<WithReason>, Noted<WithReason>>(NOTED).await,
        arrives_as_result(r#"{"count":1}"#)
    );
    assert_eq!(read_as_old::<Discounted<Discount>, Noted<Discount>>(NOTED).await, [None, None]);

    let elsewhere = read_as_old::<Vec<Discounted<Discount>>, (Noted<Discount>, Discounted<Discount>)>;
    let arrived = elsewhere(r#"[{"count":1,"note":"a","Percent":5},{"count":2}]"#).await;
    assert_eq!(arrived, arrives_as_result(r#"[{"count":1,"Percent":5},{"count":2}]"#));

    let aliased = read_as_old::<Vec<Discounted<AliasedDiscount>>, Vec<Discounted<Discount>>>;
    let arrived = aliased(r#"[{"count":1,"Percent":5},{"count":2}]"#).await;
    assert_eq!(arrived, arrives(r#"[{"count":1,"Rate":5},{"count":2}]"#));
}

#[test]
fn a_lost_value_is_breaking_in_errors_and_in_the_items_of_streams() {
    #[rpc_trait(name = T::ORDERS)]
    trait Orders<T> {
        async fn fail(&self) -> Result<(), T>;
        async fn upload(&self, orders: Streaming<T>) -> Result<(), ()>;
        async fn download(&self) -> Result<Streaming<T>, ()>;
    }

    let traced = [Schema::of::<OrdersClient<Order>>(), Schema::of::<OrdersClient<CamelCase>>()];
    let tagged = [Schema::of::<OrdersClient<Event<Order>>>(), Schema::of::<OrdersClient<Event<CamelCase>>>()];

    for ([old, new], path) in [(traced, ""), (tagged, ".kind=Placed")] {
        let report = check(&read_file(&old), &read_file(&new));
        let breaking = report.changes.iter().filter(|change| change.severity == Severity::Breaking);
        let locations: Vec<_> = breaking.map(|change| change.location.as_str()).collect();

        let messages = ["download result", "fail error", "upload request item"];
        assert_eq!(locations, messages.map(|message| format!("Orders/{message}{path}")));
    }
}

#[test]
fn an_optional_field_can_be_renamed_in_two_steps() {
    messages! { struct Prepared { #[serde(alias = "cost")] unit_price: Option<u32>, count: u32 } }

    let (order, aliased) = (Schema::of::<MirrorClient<Order>>(), Schema::of::<MirrorClient<Aliased>>());
    let prepared = Schema::of::<MirrorClient<Prepared>>();
    assert!(check(&order, &prepared).is_clean() && check(&prepared, &aliased).is_clean());
    assert!(check(&order, &aliased).to_string().contains("first deploy a version that has the old name"));
}

#[tokio::test]
async fn an_argument_in_place_of_another_is_read_only_if_it_was_renamed() {
    #[rpc_trait(name = "Accounts")]
    trait Old {
        async fn replaced(&self, _id: u8, notify: bool) -> Result<Option<bool>, ()> {
            Ok(Some(notify))
        }
        async fn renamed(&self, notify: Option<bool>) -> Result<Option<bool>, ()> {
            Ok(notify)
        }
        async fn declared(&self, notify: bool) -> Result<Option<bool>, ()> {
            Ok(Some(notify))
        }
        async fn extended(&self, notify: bool) -> Result<Option<bool>, ()> {
            Ok(Some(notify))
        }
    }
    #[rpc_trait(name = "Accounts")]
    trait New {
        async fn replaced(&self, _id: u8, purge_backups: Option<bool>) -> Result<Option<bool>, ()> {
            Ok(purge_backups)
        }
        async fn renamed(&self, send_mail: Option<bool>) -> Result<Option<bool>, ()> {
            Ok(send_mail)
        }
        async fn declared(
            &self,
            #[rpc(alias = "notify")] send_mail: Option<bool>,
        ) -> Result<Option<bool>, ()> {
            Ok(send_mail)
        }
        async fn extended(&self, send_mail: bool) -> Result<Option<bool>, Option<()>> {
            Ok(Some(send_mail))
        }
    }
    impl Old for Service {}
    impl New for Service {}

    let old = OldClient::new(InProcessChannel::new(NewServer::new(Service)).unwrap());
    let new = NewClient::new(InProcessChannel::new(OldServer::new(Service)).unwrap());
    for result in [
        old.replaced(1, true).await,
        new.replaced(1, Some(true)).await,
        old.renamed(Some(true)).await,
        new.renamed(Some(true)).await,
        old.extended(true).await,
    ] {
        let error = result.unwrap_err();
        assert_eq!(
            (error.reason(), error.executed()),
            (Some(rpcnet::Reason::IncompatibleMethod), Executed::No)
        );
        assert!(format!("{error:?}").contains("unknown argument"), "{error:?}");
    }

    assert_eq!(old.declared(true).await.unwrap(), Some(true));

    let report = check(&Schema::of::<OldClient>(), &Schema::of::<NewClient>());
    let breaking = report.changes.iter().filter(|change| change.severity == Severity::Breaking);
    let locations: Vec<_> = breaking.map(|change| change.location.as_str()).collect();
    assert_eq!(
        locations,
        ["extended", "renamed", "replaced"].map(|name| format!("Accounts/{name} arguments"))
    );
    assert!(report.to_string().contains(r#"add `#[rpc(alias = "notify")]`"#), "{report}");
}

#[test]
fn arguments_that_are_renamed_and_reordered_at_once_need_the_workers_first() {
    #[rpc_trait(name = "Accounts")]
    trait Old {
        async fn send(&self, from: u64, to: u64) -> Result<(), ()>;
    }
    #[rpc_trait(name = "Accounts")]
    trait New {
        async fn send(
            &self,
            #[rpc(alias = "to")] target: u64,
            #[rpc(alias = "from")] source: u64,
        ) -> Result<(), ()>;
    }

    let report = check(&Schema::of::<OldClient>(), &Schema::of::<NewClient>());
    assert!(!report.is_breaking() && report.to_string().contains("upgrade the workers first"), "{report}");
}

#[tokio::test]
async fn a_renamed_optional_argument_beside_a_new_one_is_not_lost() {
    macro_rules! version {
        ($name:ident: $($method:ident($($argument:ident: $type:ty),*))*) => {
            #[rpc_trait(name = "Backups")]
            trait $name {
                $(async fn $method(&self, $($argument: $type),*) -> Result<String, ()> {
                    Ok(format!("{:?}", ($($argument,)*)))
                })*
            }
            impl $name for Service {}
        };
    }
    version!(Old:
        purge(older_than: Option<u32>)
        shifted(id: u8, older_than: Option<u32>)
        dynamic(older_than: Option<serde_json::Value>)
        moved(older_than: Option<Uuid>, id: u8)
        unrelated(id: u8, region: String)
    );
    version!(New:
        purge(days: Option<u32>, quiet: Option<bool>)
        shifted(quiet: Option<bool>, id: u8, days: Option<u32>)
        dynamic(days: Option<serde_json::Value>, quiet: Option<serde_json::Value>)
        moved(id: u8, before: Option<Uuid>)
        unrelated(id: u8, days: Option<u32>, quiet: Option<bool>)
    );

    for is_named in [true, false] {
        let options = CallOptions::new().named_codec(is_named);
        let old =
            OldClient::new(InProcessChannel::new(NewServer::new(Service)).unwrap()).with(options.clone());
        let new = NewClient::new(InProcessChannel::new(OldServer::new(Service)).unwrap()).with(options);

        for result in [
            old.purge(Some(30)).await,
            new.purge(Some(30), None).await,
            old.shifted(1, Some(30)).await,
            new.shifted(Some(true), 1, Some(30)).await,
            old.dynamic(Some(30.into())).await,
            old.moved(Some(Uuid::nil()), 1).await,
            new.shifted(Some(true), 1, None).await,
            old.unrelated(1, "eu".into()).await,
        ] {
            let error = result.unwrap_err();
            assert_eq!(
                (error.reason(), error.executed()),
                (Some(rpcnet::Reason::IncompatibleMethod), Executed::No)
            );
            assert!(format!("{error:?}").contains("unknown argument"), "{error:?}");
        }

        assert_eq!(old.purge(None).await.unwrap(), "(None, None)");
        assert_eq!(new.shifted(None, 1, None).await.unwrap(), "(1, None)");
    }

    let report = check(&Schema::of::<OldClient>(), &Schema::of::<NewClient>());
    for method in ["purge", "shifted", "dynamic", "moved", "unrelated"] {
        let mut changes = report.changes.iter().filter(|change| change.location.contains(method));
        assert!(changes.any(|change| change.severity == Severity::Breaking), "{report}");
    }
}

#[test]
fn the_check_does_not_advise_the_function_that_wrote_its_files() {
    let schema = Schema::of::<MirrorClient<rust_decimal::Decimal>>();

    for (file, has_advice) in [(schema.to_json(), true), (schema.to_detailed_json(), false)] {
        let file = Schema::from_json(&file).unwrap();
        assert_eq!(check(&file, &file).to_string().contains("to_detailed_json"), has_advice);
    }
}
