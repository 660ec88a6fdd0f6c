//! Tests which changes inside `tag`, `untagged` and `flatten` the check reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Result, Streaming, rpc_trait,
    schema::{Effect, Report, Schema, check},
};

macro_rules! messages {
    ($($item:item)*) => { $(#[derive(Serialize, Deserialize)] $item)* };
}

messages! {
    struct Order { count: u32, unit_price: Option<u32> }
    struct Renamed { count: u32, cost: Option<u32> }
    struct Extended { count: u32, unit_price: Option<u32>, note: Option<String> }

    #[serde(tag = "kind")] enum Tagged<T> { Ping, Get { id: uuid::Uuid }, Put { id: uuid::Uuid, value: T } }
    #[serde(tag = "kind")] enum Tolerant<T> { Ping, Put { value: T }, #[serde(other)] Unknown }
    #[serde(tag = "kind", content = "data")] enum Adjacent<T> { Ping, Count(u8), Put(T) }
    #[serde(untagged)] enum Untagged<T> { Id(u64), Put { value: T }, Get { id: u8 }, Many(Vec<Untagged<T>>) }
    struct Flattened<T> { number: u8, #[serde(flatten)] content: T }
    enum External<T> { Ping, Pair(u8, T) }
    #[serde(tag = "kind")] enum Tree<T> {
        Node { #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")] leaves: Vec<T>, next: Option<Box<Tree<T>>> },
    }
}

/// The type arguments are versions of one type, so they share the name of their service.
trait Version {
    const SERVICE: &'static str = "Orders";
}

impl<T> Version for T {}

#[rpc_trait(crate = crate, name = T::SERVICE)]
trait Orders<T> {
    async fn upload(&self, items: Streaming<T>) -> Result<(), ()>;
}

fn compare<Old, New>() -> Report
where
    Old: Serialize + DeserializeOwned + Send + Sync + 'static,
    New: Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let schemas = [Schema::of::<OrdersClient<Old>>(), Schema::of::<OrdersClient<New>>()];
    let [old, new] = schemas.map(|schema| Schema::from_json(&schema.to_detailed_json()).unwrap());
    check(&old, &new)
}

#[test]
fn a_renamed_field_is_breaking_at_each_position_and_an_added_one_is_not() {
    macro_rules! positions {
        ($($position:ty;)*) => {$({
            type At<T> = $position;
            let (renamed, extended) = (compare::<At<Order>, At<Renamed>>(), compare::<At<Order>, At<Extended>>());
            assert!(renamed.is_breaking(), "{}: {renamed}", stringify!($position));
            assert!(!extended.is_breaking(), "{}: {extended}", stringify!($position));
        })*};
    }

    positions! {
        Tagged<T>;
        Option<Vec<(u8, Tolerant<T>)>>;
        Adjacent<T>;
        Untagged<T>;
        Flattened<Option<T>>;
        Flattened<Option<Tagged<Option<T>>>>;
        Tagged<BTreeMap<u32, External<T>>>;
        Tree<T>;
    }
}

#[test]
fn a_new_variant_in_a_flattened_option_is_a_warning() {
    messages! { #[serde(tag = "kind")] enum Fewer { Ping, Get { id: uuid::Uuid } } }
    messages! { struct Outer<T> { #[serde(flatten)] content: Option<T> } }

    let report = compare::<Outer<Fewer>, Outer<Tagged<u8>>>();
    let descriptions = Vec::from_iter(report.changes.iter().map(|change| &change.description));
    assert_eq!(descriptions, ["variant `kind=Put` added"]);
    assert!(!report.is_breaking());
}

#[test]
fn a_new_required_field_in_a_flattened_option_fails_only_if_the_sender_has_the_option() {
    messages! {
        struct Taxed { count: u32, unit_price: Option<u32>, tax: u32 }
        struct Plain { number: u8 }
        struct Note { note: String }
        struct Noted { count: u32, unit_price: Option<u32>, #[serde(flatten)] note: Option<Note> }
    }

    let report = compare::<Flattened<Option<Order>>, Flattened<Option<Taxed>>>();
    let changes =
        Vec::from_iter(report.changes.iter().map(|change| (&*change.description, change.old_clients)));
    assert_eq!(changes, [("field `tax` added, which a flattened `Option` requires", Effect::SomeFail)]);

    for report in
        [compare::<Plain, Flattened<Option<Taxed>>>(), compare::<Flattened<Order>, Flattened<Noted>>()]
    {
        assert!(!report.is_breaking(), "{report}");
        assert!(report.changes.iter().all(|change| change.old_clients <= Effect::Unknown), "{report}");
    }
}

#[test]
fn a_change_that_no_other_variant_can_accept_is_not_breaking() {
    messages! {
        #[serde(untagged)] enum Key<T> { Number(u32), Object(T) }
        #[serde(untagged)] enum Wider<T> { Object(T), Text(String), Number(u64) }
        #[serde(untagged)] enum Two { Id { id: u8 }, Name { name: String } }
        #[serde(untagged)] enum Three { Name { name: String }, Mail { mail: String }, Id { id: u8 } }
        #[serde(untagged)] enum Nested<T> { Full { id: u8, order: T }, Id { id: u8 } }
        #[serde(tag = "kind")] enum Fewer { Ping, Get { id: uuid::Uuid } }
    }

    for report in [
        compare::<Key<Order>, Wider<Extended>>(),
        compare::<Two, Three>(),
        compare::<Nested<Order>, Nested<Extended>>(),
        compare::<Key<Fewer>, Key<Tagged<u8>>>(),
        compare::<Fewer, Tagged<f32>>(),
        compare::<Tagged<u32>, Tagged<u64>>(),
        compare::<Tagged<u32>, Tagged<Option<u32>>>(),
        compare::<Tagged<f64>, Tagged<Option<f64>>>(),
    ] {
        assert!(!report.is_breaking() && !report.changes.is_empty(), "{report}");
    }
    assert!(
        !compare::<Order, Flattened<Order>>().changes.iter().any(|change| change.description.contains('#'))
    );
}

#[test]
fn types_are_inferred_only_for_a_detailed_file_or_a_check_of_two_detailed_schemas() {
    thread_local! { static READS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) }; }

    #[derive(Serialize)]
    struct Counted(u8);
    impl<'de> Deserialize<'de> for Counted {
        fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
            READS.set(READS.get() + 1);
            u8::deserialize(deserializer).map(Self)
        }
    }

    let schema = Schema::of::<OrdersClient<Tagged<Option<Counted>>>>();
    assert_eq!(check(&Schema::from_json(&schema.to_json()).unwrap(), &schema).changes, []);
    assert_eq!(READS.get(), 0);

    assert_eq!(check(&schema, &schema).changes, []);
    assert_ne!(READS.get(), 0);
}

#[test]
fn a_file_without_details_is_compared_as_before() {
    let [old, new] =
        [Schema::of::<OrdersClient<Tagged<Order>>>(), Schema::of::<OrdersClient<Tagged<Renamed>>>()];

    // So no check of these two texts can tell a change from an unchanged program.
    assert_eq!(old.to_json(), new.to_json());
    assert_eq!(check(&Schema::from_json(&old.to_json()).unwrap(), &new).changes, []);
}
