//! Compares the result of the compatibility check with the results of real calls.

use rpcnet::{
    InProcessChannel,
    prelude::*,
    schema::{
        Effect::{self, *},
        Schema, check,
    },
};
use serde::{Serialize, de::DeserializeOwned};

use super::SharedNames;

trait Message: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {}

impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Message for T {}

#[rpc_trait(name = T::STORE)]
trait Store<T> {
    async fn put(&self, value: T) -> Result<(), ()>;
    async fn get(&self, index: usize) -> Result<T, ()>;
}

impl<T: Message> Store<T> for Vec<T> {
    async fn put(&self, _value: T) -> Result<(), ()> {
        Ok(())
    }

    async fn get(&self, index: usize) -> Result<T, ()> {
        Ok(self[index].clone())
    }
}

fn effect_of(successes: &[bool]) -> Effect {
    match (successes.contains(&true), successes.contains(&false)) {
        (_, false) => Works,
        (true, true) => SomeFail,
        (false, true) => AllFail,
    }
}

/// Returns the worst effects on old and new clients that the check reports for a method. An ignored value counts as a success.
fn predict(old: &Schema, new: &Schema, method: &str) -> [Effect; 2] {
    let mut report = check(old, new);
    report.changes.retain(|change| change.location.contains(method));
    let worst = report
        .changes
        .iter()
        .fold([Works; 2], |[old, new], change| [old.max(change.old_clients), new.max(change.new_clients)]);

    // The clients can stop sending an optional field first. With `deny_unknown_fields`, as in `Strict`, the change stays breaking.
    let removes_optional =
        worst[1] == Works && report.changes.iter().all(|change| change.description.starts_with("optional"));
    let is_warning = removes_optional && method != "/get" && !report.to_string().contains("`Strict.");
    assert_eq!(report.is_breaking(), worst[0] == AllFail && !is_warning, "{report}");
    worst.map(|effect| if effect == Ignored { Works } else { effect })
}

/// Sends each value of the client as an argument, and requests each value of the server as a result.
async fn observe<C: Message, S: Message>(client_values: &[C], server_values: &[S]) -> [Effect; 2] {
    let client =
        StoreClient::<C, _>::new(InProcessChannel::new(StoreServer::new(server_values.to_vec())).unwrap());
    let (mut puts, mut gets) = (Vec::new(), Vec::new());
    for value in client_values {
        puts.push(client.put(value.clone()).await.is_ok());
    }
    for index in 0..server_values.len() {
        gets.push(client.get(index).await.is_ok());
    }
    [effect_of(&puts), effect_of(&gets)]
}

/// Checks a change and its reversal, in arguments and in results. The effects are those in arguments, on old and on new clients.
async fn assert_rule<O: Message, N: Message>(old: &[O], new: &[N], effects: [Effect; 2]) {
    assert_rules(old, new, effects, effects).await;
}

/// Checks a change with other effects in results. Each pair has the effect on old values first.
async fn assert_rules<O: Message, N: Message>(
    old: &[O],
    new: &[N],
    [old_argument, new_argument]: [Effect; 2],
    [old_result, new_result]: [Effect; 2],
) {
    assert_eq!(observe(old, new).await, [old_argument, new_result]);
    assert_eq!(observe(new, old).await, [new_argument, old_result]);

    let (old, new) = (Schema::of::<StoreClient<O>>(), Schema::of::<StoreClient<N>>());
    assert_eq!(predict(&old, &new, "/put"), [old_argument, new_argument]);
    assert_eq!(predict(&new, &old, "/put"), [new_argument, old_argument]);
    assert_eq!(predict(&old, &new, "/get"), [new_result, old_result]);
    assert_eq!(predict(&new, &old, "/get"), [old_result, new_result]);
}

messages! {
    struct Order { count: u8, price: u8 }
    enum State { Open, Paid(u8) }
}

const ORDERS: &[Order] = &[Order { count: 1, price: 2 }];
const STATES: &[State] = &[State::Open, State::Paid(1)];

#[tokio::test]
async fn optional_field_added_or_removed() {
    messages! {
        struct New { note: Option<u8>, count: u8, #[serde(default)] gift: bool, price: u8 }
        #[serde(deny_unknown_fields)] struct Strict { count: u8, price: u8 }
    }
    let new = &[New { note: Some(1), count: 1, gift: true, price: 2 }];
    assert_rules(ORDERS, new, [Works, AllFail], [Works, Works]).await;
    assert_rule(&[Strict { count: 1, price: 2 }], new, [Works, AllFail]).await;
}

#[tokio::test]
async fn required_field_added_or_removed() {
    messages! { struct New { count: u8, price: u8, tax: u8 } }
    assert_rules(ORDERS, &[New { count: 1, price: 2, tax: 3 }], [AllFail, AllFail], [AllFail, Works]).await;
}

#[tokio::test]
async fn field_renamed_with_alias() {
    messages! { struct New { count: u8, #[serde(alias = "price")] unit_price: u8 } }
    assert_rule(ORDERS, &[New { count: 1, unit_price: 2 }], [Works, AllFail]).await;
}

#[tokio::test]
async fn two_fields_merged_with_alias() {
    messages! { struct New { #[serde(alias = "price")] count: u8 } }
    assert_rule(ORDERS, &[New { count: 1 }], [AllFail, AllFail]).await;
}

#[tokio::test]
async fn field_that_is_omitted_at_its_default_made_required() {
    messages! {
        struct Old { #[serde(default, skip_serializing_if = "String::is_empty")] note: String }
        struct New { note: String }
    }
    let old = ["", "gift"].map(|note| Old { note: note.into() });
    assert_rule(&old, &[New { note: String::new() }], [SomeFail, Works]).await;
}

#[tokio::test]
async fn members_reordered_types_renamed_and_bytes_replaced() {
    messages! {
        struct Purchase { price: u8, count: u8 }
        enum Stage { Paid(u8), Open }
    }
    let old = (ORDERS[0].clone(), STATES.to_vec(), vec![1_u8]);
    let new = (Purchase { price: 2, count: 1 }, vec![Stage::Paid(1), Stage::Open], Bytes::from("a"));
    assert_rule(&[old], &[new], [Works, Works]).await;
}

#[tokio::test]
async fn variant_added_removed_or_renamed() {
    messages! {
        enum Added { Open, Closed, Paid(u8) }
        enum Renamed { Open, #[serde(alias = "Paid")] Settled(u8) }
        enum Tolerant { Paid(u8), #[serde(other)] Open }
    }
    assert_rule(STATES, &[Added::Paid(1), Added::Closed], [Works, SomeFail]).await;
    assert_rule(STATES, &[Renamed::Open, Renamed::Settled(1)], [Works, SomeFail]).await;
    assert_rule(&[Tolerant::Open], &[Added::Closed], [Works, Works]).await;
}

#[tokio::test]
async fn scalar_widened_or_replaced() {
    assert_rule(&[u32::MAX], &[1, u64::MAX], [Works, SomeFail]).await;
    assert_rule(&[1, u32::MAX], &[1, -1], [SomeFail, SomeFail]).await;
    assert_rule(&[0.1, f32::MAX], &[0.5, 1.0_f64 / 3.0], [Works, SomeFail]).await;
    assert_rule(&[1, u64::MAX], &[1.0_f64], [SomeFail, AllFail]).await;
    assert_rule(&[1_u32], &["1".to_owned()], [AllFail, AllFail]).await;
}

#[tokio::test]
async fn value_made_optional() {
    assert_rule(&[1_u32], &[Some(1_u32), None], [Works, SomeFail]).await;
}

#[tokio::test]
async fn arguments_and_methods_changed() {
    #[rpc_trait(name = "Shop")]
    trait Old {
        async fn required(&self, _region: u8, id: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn optional(&self, _region: Option<u8>, id: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn renamed(&self, id: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn reordered(&self, id: u8, _region: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn removed(&self) -> Result<u8, ()> {
            Ok(7)
        }
        async fn former(&self) -> Result<u8, ()> {
            Ok(7)
        }
        async fn keyed(&self) -> Result<u8, ()> {
            Ok(7)
        }
        async fn streamed(&self, _ids: Streaming<u8>) -> Result<u8, ()> {
            Ok(7)
        }
    }
    #[rpc_trait(name = "Shop")]
    trait New {
        async fn required(&self, id: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn optional(&self, id: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn renamed(&self, #[rpc(alias = "id")] number: u8) -> Result<u8, ()> {
            Ok(number)
        }
        async fn reordered(&self, _region: u8, id: u8) -> Result<u8, ()> {
            Ok(id)
        }
        async fn added(&self) -> Result<u8, ()> {
            Ok(7)
        }
        #[rpc(alias = "former")]
        async fn current(&self) -> Result<u8, ()> {
            Ok(7)
        }
        #[rpc(keyed)]
        async fn keyed(&self) -> Result<u8, ()> {
            Ok(7)
        }
        async fn streamed(&self) -> Result<Streaming<u8>, ()> {
            Ok(Streaming::empty())
        }
    }
    struct Shop;
    impl Old for Shop {}
    impl New for Shop {}
    let old = OldClient::new(InProcessChannel::new(NewServer::new(Shop)).unwrap());
    let new = NewClient::new(InProcessChannel::new(OldServer::new(Shop)).unwrap());
    let rows = [
        ("/required", [old.required(1, 7).await, new.required(7).await], [AllFail, AllFail]),
        ("/optional", [old.optional(Some(1), 7).await, new.optional(7).await], [SomeFail, Works]),
        ("/renamed", [old.renamed(7).await, new.renamed(7).await], [Works, AllFail]),
        ("/reordered", [old.reordered(7, 1).await, new.reordered(1, 7).await], [Works, Works]),
        ("/removed", [old.removed().await, Ok(7)], [AllFail, Works]),
        ("/added", [Ok(7), new.added().await], [Works, AllFail]),
        ("/current", [old.former().await, new.current().await], [Works, AllFail]),
        ("/keyed", [old.keyed().await, new.keyed().await], [AllFail, AllFail]),
        (
            "/streamed",
            [old.streamed(Streaming::empty()).await, new.streamed().await.map(|_| 0)],
            [AllFail, AllFail],
        ),
    ];
    for (method, results, effects) in rows {
        let expected = effects.map(|effect| if effect == Works { Ok(7) } else { Err(Executed::No) });
        assert_eq!(results.map(|result| result.map_err(|error| error.executed())), expected, "{method}");
        assert_eq!(
            predict(&Schema::of::<OldClient>(), &Schema::of::<NewClient>(), method),
            effects,
            "{method}"
        );
    }
}

#[tokio::test]
async fn required_field_left_out() {
    messages! {
        struct Old { items: Vec<u8> }
        struct New { #[serde(skip_serializing_if = "Vec::is_empty")] items: Vec<u8> }
    }
    assert_rule(
        &[Old { items: vec![] }],
        &[New { items: vec![] }, New { items: vec![1] }],
        [Works, SomeFail],
    )
    .await;
}
