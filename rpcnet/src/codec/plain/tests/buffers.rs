//! Tests the values that serde copies into a buffer: they arrive unchanged or are refused, in a number of passes that does not depend on
//! the size of the message.

use std::{cell::Cell, collections::HashMap, fmt::Debug};

use serde::Deserializer;
use serde_json::{Value, json};

use super::*;
use crate::codec::tests::{Aliases, Tagged};

const LARGE: u64 = 9_007_199_254_740_993;

thread_local! {
    static PASSES: Cell<usize> = const { Cell::new(0) };
}

#[derive(Serialize)]
struct Counted<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Counted<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        PASSES.set(PASSES.get() + 1);
        T::deserialize(deserializer).map(Self)
    }
}

fn read<T: Serialize + DeserializeOwned + 'static>(json: impl ToString) -> std::result::Result<T, String> {
    PASSES.set(0);
    let message = [PREFIX, b"[", json.to_string().as_bytes(), b"]"].concat();
    decode::<(Counted<T>,)>(&message, ROOT).map(|(value,)| value.0).map_err(|error| error.to_string())
}

fn echo<T: Serialize + DeserializeOwned + 'static>(json: impl ToString) -> Value {
    serde_json::to_value(read::<T>(json).unwrap()).unwrap()
}

#[track_caller]
fn assert_refused<T: Serialize + DeserializeOwned + Debug + 'static>(json: impl ToString, expected: &str) {
    let error = read::<T>(json).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

/// Checks `run` with two sizes, and returns its number of passes.
#[track_caller]
fn passes_at_any_size(run: impl Fn(usize)) -> usize {
    let [small, large] = [100, 1000].map(|size| {
        run(size);
        PASSES.get()
    });
    assert_eq!(small, large);
    large
}

/// Reads a number through a float, and writes a string, as `rust_decimal::Decimal` does.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Decimal(String);

impl<'de> Deserialize<'de> for Decimal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(text) => Ok(Self(text)),
            Value::Number(number) => Ok(Self(number.to_string())),
            _ => Err(serde::de::Error::custom("not a decimal")),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Item {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    #[serde(default)]
    count: u8,
    gift: Option<bool>,
    owner: Option<uuid::Uuid>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Address {
    street: String,
    number: u8,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Lookup {
    Number(u64),
    Name(String),
    First { first: u64 },
    Range { first: u64, last: u64 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Command {
    Ping,
    Delete {
        items: BTreeMap<String, Item>,
        dry_run: Option<bool>,
    },
    Order {
        id: u64,
        name: Option<String>,
    },
    Custom {
        id: Value,
        name: Option<String>,
    },
    Label {
        id: String,
        name: Option<String>,
    },
    Find {
        id: Lookup,
    },
    Scale {
        count: u32,
        ratio: f64,
        extra: Value,
        limit: std::num::NonZeroU8,
    },
    Count {
        by_user: BTreeMap<String, BTreeMap<u32, u32>>,
    },
    Place {
        cells: BTreeMap<(u64, Bytes), Bytes>,
        pair: (u64, String),
    },
    Pay {
        amount: Decimal,
        weight: Option<f64>,
    },
    Ship {
        addresses: Vec<Address>,
        items: BTreeSet<Item>,
    },
    Batch {
        #[serde(alias = "steps")]
        commands: Vec<Command>,
    },
    Login {
        #[serde(default, skip_serializing)]
        key: Bytes,
        #[serde(default, skip_serializing)]
        secrets: HashMap<String, String>,
        #[serde(default, skip_serializing)]
        hidden: Vec<Command>,
    },
}

fn batch(commands: impl IntoIterator<Item = Value>) -> Value {
    json!({"type": "Batch", "commands": Value::from_iter(commands)})
}

#[test]
fn many_unknown_fields_under_a_long_key_need_one_pass() {
    let passes = passes_at_any_size(|size| {
        let item = Value::from_iter((0..size).map(|index| (format!("f{index}"), 1)));
        assert_refused::<HashMap<String, Item>>(json!({"k".repeat(10 * size): item}), "unknown field `f0`");
    });
    assert_eq!(passes, 1);
}

#[test]
fn a_misspelled_field_is_refused_after_any_number_of_fields_that_are_left_out() {
    let delete = |size: usize, name: &str| {
        let items = Value::from_iter((0..size).map(|index| (format!("k{index}"), json!({"notes": []}))));
        format!(r#"{{"type":"Delete","items":{items},"{name}":true}}"#)
    };

    let error = "unknown field `dryRun` (the nearest name is `dry_run`) at `root.dryRun`";
    assert_eq!(passes_at_any_size(|size| assert_refused::<Command>(delete(size, "dryRun"), error)), 3);
    assert_eq!(
        passes_at_any_size(|size| assert_eq!(echo::<Command>(delete(size, "dry_run"))["dry_run"], true)),
        1
    );
}

#[test]
fn a_misspelled_field_is_refused_where_the_decoded_value_does_not_show_it() {
    let (order, typo) =
        (json!({"type": "Order", "id": 1, "name": "a"}), json!({"type": "Ping", "name": "a"}));
    let table = [
        (json!({"type": "Batch", "steps": [order, typo]}), "root.steps[1].name"),
        (json!({"type": "Login", "hidden": [order, typo]}), "root.hidden[1].name"),
        (
            json!({"type": "Ship", "addresses": [], "items": [{"count": 2}, {"count": 1, "gif": true}]}),
            "root.items[1].gif",
        ),
        (json!({"type": "Find", "id": {"first": 1, "last": 2}}), "root.id.last"),
    ];
    for (value, path) in table {
        assert_refused::<Command>(&value, "unknown field");
        assert_refused::<Command>(&value, path);
    }
}

#[test]
fn a_string_becomes_a_number_only_where_its_type_needs_one() {
    for id in [42, LARGE] {
        let commands = |size: usize, number: Value| {
            let command = |index: usize| {
                let name = format!("n{}", index % 3);
                match index % 4 {
                    0 => json!({"type": "Order", "id": number, "name": name}),
                    1 => json!({"type": "Custom", "id": id.to_string(), "name": name}),
                    2 => json!({"type": "Label", "id": id.to_string(), "name": name}),
                    _ => json!({"type": "Find", "id": id.to_string()}),
                }
            };
            Value::from_iter((0..size).map(command))
        };

        let sent = |size| commands(size, id.to_string().into());
        let passes = passes_at_any_size(|size| {
            assert_eq!(echo::<Vec<Command>>(sent(size)), commands(size, id.into()));
        });
        assert!(passes <= 16, "{passes}");

        passes_at_any_size(|size| {
            let aliased = json!({"type": "Batch", "steps": sent(size)});
            assert_eq!(echo::<Command>(aliased)["commands"], commands(size, id.into()));
        });
    }
}

#[test]
fn a_whole_float_becomes_an_integer_only_where_its_type_needs_one() {
    let scale = r#"{"type":"Scale","extra":[5.0],"ratio":-0.0,"limit":5.0,"count":5.0}"#;
    let decoded = serde_json::to_string(&read::<Command>(scale).unwrap()).unwrap();
    assert_eq!(decoded, r#"{"type":"Scale","count":5,"ratio":-0.0,"extra":[5.0],"limit":5}"#);
}

#[test]
fn maps_of_any_size_have_their_keys() {
    for user in ["user", ""] {
        let passes = passes_at_any_size(|size| {
            let by_user = Value::from_iter(
                (0..size).map(|index| (format!("{user}{index}"), json!({index.to_string(): 1}))),
            );
            let count = json!({"type": "Count", "by_user": by_user});
            assert_eq!(echo::<Command>(&count), count);
        });
        assert!(passes <= if user.is_empty() { 6 } else { 2 }, "{passes}");
    }

    let place =
        json!({"type": "Place", "cells": {format!(r#"["{LARGE}","AAEC"]"#): "AAEC"}, "pair": ["7", "7"]});
    let bytes = Bytes::from_static(&[0, 1, 2]);
    let cells = [((LARGE, bytes.clone()), bytes)].into();
    assert_eq!(read(place), Ok(Command::Place { cells, pair: (7, "7".to_owned()) }));
}

#[test]
fn a_recursive_type_needs_no_more_passes_for_more_levels() {
    fn tree(depth: usize, id: &Value) -> Value {
        let order = json!({"type": "Order", "id": id, "name": null});
        if depth == 0 { order } else { batch([tree(depth - 1, id), order, tree(depth - 1, id)]) }
    }

    let passes = passes_at_any_size(|size| {
        let depth = size.ilog2() as usize;
        assert_eq!(echo::<Command>(tree(depth, &LARGE.to_string().into())), tree(depth, &LARGE.into()));
    });
    assert_eq!(passes, 2);
}

#[test]
fn fields_that_are_never_written_get_their_values() {
    passes_at_any_size(|size| {
        let secrets = Value::from_iter((0..size).map(|index| (format!("k{index}"), "AAEC")));
        let hidden =
            Value::from_iter((0..size).map(|index| json!({"type": "Label", "id": format!("n{index}")})));
        let login = json!({"type": "Login", "key": "AAEC", "secrets": secrets, "hidden": hidden});

        let Ok(Command::Login { key, secrets, hidden }) = read(login) else { panic!("not a login") };
        assert_eq!((&key[..], &*secrets["k7"], hidden.len()), (&[0, 1, 2][..], "AAEC", size));
    });
}

#[test]
fn a_set_of_any_size_is_checked_with_one_probe() {
    let passes = passes_at_any_size(|size| {
        let items = Value::from_iter((0..size).rev().map(|index| json!({"notes": [index.to_string()]})));
        let ship = echo::<Command>(json!({"type": "Ship", "addresses": [], "items": items}));
        assert_eq!(ship["items"].as_array().unwrap().len(), size);
    });
    assert_eq!(passes, 3);
}

#[test]
fn a_decimal_is_exact_or_refused() {
    let (long, advice) = ("1.234567890123456789", "would be rounded (send it as a string) at `root");
    assert_refused::<Decimal>(long, advice);
    assert_refused::<BTreeSet<Decimal>>(format!("[2,{long}]"), advice);
    assert_refused::<Decimal>("18446744073709551617", advice);
    assert_refused::<Decimal>("1.5e-28", advice);
    assert_refused::<Command>(format!(r#"{{"type":"Pay","amount":{long}}}"#), advice);
    assert_refused::<Command>(
        format!(r#"{{"type":"Login","hidden":[{{"type":"Pay","amount":{long}}}]}}"#),
        advice,
    );

    assert_eq!(echo::<Decimal>(json!(long)), long);
    let pay = echo::<Command>(format!(r#"{{"type":"Pay","amount":0.30000000000000004,"weight":{long}}}"#));
    assert_eq!(
        pay,
        json!({"type": "Pay", "amount": "0.30000000000000004", "weight": 1.234_567_890_123_456_7})
    );
}

#[test]
fn an_error_in_a_buffer_has_the_whole_path() {
    let ship = |wrong: Value| {
        let address = json!({"street": "a", "number": 1});
        let items = json!([{"gift": true, "owner": null}]);
        batch([
            json!({"type": "Ship", "items": items, "addresses": [address, wrong, address]}),
            json!({"type": "Ping"}),
        ])
    };
    let table = [
        (
            json!({"street": "a", "number": null}),
            "invalid type: null, expected u8 at `root.commands[0].addresses[1].number`",
        ),
        (json!({"street": true, "number": 1}), "expected a string at `root.commands[0].addresses[1].street`"),
        (json!({"street": 1, "number": 1}), "expected a string at `root.commands[0].addresses[1].street`"),
        (json!({"street": {}, "number": 1}), "expected a string at `root.commands[0].addresses[1].street`"),
        (json!({"street": "a", "number": "a"}), "expected u8 at `root.commands[0].addresses[1].number`"),
        (json!({"street": "a", "number": 300}), "expected u8 at `root.commands[0].addresses[1].number`"),
        (json!({"street": "a"}), "missing field `number` at `root.commands[0].addresses[1]`"),
    ];
    for (wrong, error) in table {
        assert_refused::<Command>(ship(wrong), error);
    }

    let items = json!({"a": {"notes": ["x"]}, "b": {"owner": "x"}, "c": {"notes": ["x"]}});
    assert_refused::<Command>(json!({"type": "Delete", "items": items}), "at `root.items.b.owner`");
    assert_refused::<Command>(batch([json!({"type": "0"})]), "unknown variant `0`");
    assert_refused::<u8>("null", "invalid type: null, expected u8 at `root`");
}

#[test]
fn a_value_that_is_never_written_needs_no_probes_for_its_content() {
    passes_at_any_size(|size| {
        let id =
            (0..size / 10).fold(json!("7"), |inner, level| json!({format!("a{level}"): inner, "b": "AAEC"}));
        let login =
            json!({"type": "Login", "hidden": [{"type": "Order", "id": "7"}, {"type": "Custom", "id": id}]});

        let Ok(Command::Login { hidden, .. }) = read(login) else { panic!("not a login") };
        assert_eq!(hidden, [Command::Order { id: 7, name: None }, Command::Custom { id, name: None }]);
    });
}

#[test]
fn a_message_that_needs_too_many_probes_is_refused() {
    // Each level of a recursive value that is never written has its own site.
    let deep = (0..40).fold(json!({"type": "Ping"}), |inner, _| batch([inner]));
    let login = format!(r#"{{"type":"Login",{}"hidden":[{deep}]}}"#, " ".repeat(50_000));
    assert_refused::<Command>(login, "too many different values");
    assert!(PASSES.get() < 128, "{}", PASSES.get());
}

#[test]
fn a_syntax_error_has_its_position() {
    assert_refused::<Item>("{\n \"count\":1,\n}", "invalid JSON: trailing comma at line 3 column 1");
    assert_refused::<Vec<u8>>("[1,]", "invalid JSON: trailing comma at line 1 column 5");
    assert_refused::<Vec<u8>>("[1 2]", "invalid JSON: expected `,` or `]` at line 1 column 5");
}

fn random_command(rng: &mut Rng, depth: u8) -> Command {
    let number = |rng: &mut Rng| *rng.choice(&[0, 7, LARGE, u64::MAX]).unwrap();
    let word = |rng: &mut Rng| if rng.bool() { text(rng) } else { number(rng).to_string() };
    let name = rng.bool().then(|| word(rng));
    let item = |rng: &mut Rng| Item {
        notes: (0..rng.u8(..2)).map(|_| word(rng)).collect(),
        count: rng.u8(..3),
        ..Item::default()
    };

    match rng.u8(..if depth == 0 { 9 } else { 12 }) {
        0 => Command::Delete { items: (0..3).map(|_| (word(rng), item(rng))).collect(), dry_run: None },
        1 => Command::Order { id: number(rng), name },
        2 => Command::Custom { id: json!({word(rng): [word(rng), 5.0]}), name },
        3 => Command::Label { id: word(rng), name },
        4 => Command::Find { id: Lookup::Name(word(rng)) },
        5 => Command::Find { id: Lookup::First { first: number(rng) } },
        6 => Command::Count { by_user: (0..3).map(|_| (word(rng), [(rng.u32(..8), 7)].into())).collect() },
        7 => Command::Place {
            cells: [((number(rng), word(rng).into()), word(rng).into())].into(),
            pair: (number(rng), word(rng)),
        },
        8 => Command::Ship {
            addresses: vec![Address { street: word(rng), number: 7 }],
            items: (0..3).map(|_| item(rng)).collect(),
        },
        _ => Command::Batch { commands: (0..rng.u8(..8)).map(|_| random_command(rng, depth - 1)).collect() },
    }
}

#[test]
fn random_values_whose_strings_equal_their_numbers_arrive_unchanged() {
    let mut rng = Rng::with_seed(3);
    for count in (0..200).map(|index| if index % 50 == 0 { 100 } else { 4 }) {
        let commands: Vec<_> = (0..count).map(|_| random_command(&mut rng, 2)).collect();
        let tagged = Codec::Json.encode(&commands).unwrap();

        for output in [Output::Plain, Output::LargeIntegerStrings] {
            let plain = output.convert(str::from_utf8(&tagged[Codec::JSON_PREFIX.len()..]).unwrap()).unwrap();
            let decoded = read::<Vec<Command>>(&plain).unwrap_or_else(|error| panic!("{error}: {plain}"));
            assert_eq!(decoded, commands, "{plain}");
        }
    }
}

#[test]
fn a_long_list_that_needs_all_conversions_is_read_a_few_times() {
    let mut rng = Rng::with_seed(1);
    let mut commands: Vec<_> = (0..1000).map(|_| random_command(&mut rng, 2)).collect();
    commands.push(Command::Order { id: 7, name: Some("a".repeat(2 << 20)) });

    let tagged = Codec::Json.encode(&commands).unwrap();
    let plain =
        Output::LargeIntegerStrings.convert(str::from_utf8(&tagged[Codec::JSON_PREFIX.len()..]).unwrap());
    let decoded = read::<Vec<Counted<Command>>>(plain.unwrap()).unwrap();

    assert!(decoded.iter().map(|command| &command.0).eq(&commands));
    assert!(PASSES.get() <= 5 * commands.len(), "{}", PASSES.get());
}

#[test]
fn a_random_default_does_not_hide_a_misspelled_field() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Job {
        Delete {
            #[serde(default = "uuid::Uuid::new_v4")]
            id: uuid::Uuid,
            dry_run: Option<bool>,
        },
    }

    assert_refused::<Job>(json!({"type": "Delete", "dryRun": true}), "unknown field `dryRun`");
}

fn put(value: impl std::fmt::Display) -> String {
    format!(r#"{{"type":"Put","value":{value}}}"#)
}

fn read_tagged<T: Serialize + DeserializeOwned + 'static>(json: impl std::fmt::Display) -> T {
    let Tagged::Put { value, .. } = read(put(json)).unwrap();
    value
}

#[test]
fn a_value_that_is_written_differently_is_probed() {
    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct File<T> {
        name: String,
        #[serde(default)]
        mode: u8,
        data: Option<T>,
    }
    #[derive(Serialize, Deserialize)]
    struct Secret(#[serde(serialize_with = "redact")] Bytes);

    fn redact<S: serde::Serializer>(_: &Bytes, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }

    let bytes = Bytes::from_static(&[0, 1, 2]);
    assert_eq!(read_tagged::<Secret>(r#""AAEC""#).0, bytes);
    assert_eq!(
        read_tagged::<BTreeMap<String, _>>(r#"{"1.10":"AAEC","1.1":null}"#).remove("1.10"),
        Some(Some(bytes.clone()))
    );

    for files in [r#"[{"name":"a","data":?},{"name":"b"}]"#, r#"[{"name":"b"},{"name":"a","data":?}]"#] {
        let set: BTreeSet<File<Bytes>> = read_tagged(files.replace('?', r#""AAEC""#));
        assert_eq!(set.first().unwrap().data.as_ref(), Some(&bytes));
        assert_refused::<BTreeSet<File<Decimal>>>(files.replace('?', "1.234567890123456789"), "rounded");
    }
}

#[test]
fn a_field_of_one_variant_is_unknown_in_another() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Job {
        #[serde(flatten)]
        target: Target,
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Target {
        File {
            path: String,
            #[serde(skip_serializing_if = "Option::is_none")]
            dry_run: Option<bool>,
        },
        Url {
            url: String,
        },
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Action {
        Stop {
            #[serde(default, skip_serializing)]
            force: bool,
        },
        Start {},
    }

    let jobs = json!([{"path": "a", "dry_run": null}, {"url": "b", "dry_run": true}]);
    assert_refused::<Vec<Job>>(jobs, "at `root[1].dry_run`");
    let actions = json!([{"Stop": {"force": true}}, {"Start": {"force": true}}]);
    assert_refused::<Tagged<Vec<Action>>>(put(actions), "at `root.value[1].Start.force`");
}

#[test]
fn a_name_that_a_field_only_writes_is_refused() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(rename_all(serialize = "camelCase"))]
    struct Options {
        dry_run: Option<bool>,
    }

    assert_refused::<Options>(json!({"dryRun": true}), "the nearest name is `dry_run`");
}

#[test]
fn the_keys_of_a_flattened_map_need_no_probes_of_their_own() {
    #[derive(Serialize, Deserialize)]
    struct Extras<K: Ord> {
        #[serde(flatten)]
        extras: BTreeMap<K, u8>,
    }
    let object = |members: Vec<String>| format!("{{{}}}", members.join(","));

    passes_at_any_size(|size| {
        let repeated = (0..size).map(|index| format!(r#""k{index}":1,"k{index}":2"#));
        assert_eq!(read::<Extras<String>>(object(repeated.collect())).unwrap().extras.len(), size);
    });
    passes_at_any_size(|size| {
        let ids = (0..size as u128).map(|index| format!(r#""{:X}":1"#, uuid::Uuid::from_u128(!index)));
        assert_eq!(read::<Extras<uuid::Uuid>>(object(ids.collect())).unwrap().extras.len(), size);
    });
}

#[test]
fn an_item_that_reads_an_alias_does_not_hide_one_that_drops_an_empty_value() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Item {
        #[serde(flatten)]
        limit: Option<Limit>,
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Limit {
        #[serde(alias = "limit")]
        max: std::num::NonZeroU32,
    }

    assert_eq!(echo::<Vec<Item>>(json!([{"limit": 5}, {}])), json!([{"max": 5}, {}]));
    assert_refused::<Vec<Item>>(json!([{"limit": 5}, {"limit": 0}]), "limit");
}

#[test]
fn the_alias_of_a_tag_needs_no_probes() {
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Search {
        #[serde(alias = "find")]
        Find { a: Option<u8>, b: Option<u8>, c: Option<u8> },
    }

    let search = |subset: usize| {
        let fields = ["a", "b", "c"].into_iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
        Value::from_iter(fields.map(|(_, name)| (name, json!(1))).chain([("type", json!("find"))]))
    };
    assert_eq!(read::<Vec<Search>>(Value::from_iter((0..8).map(search))).unwrap().len(), 8);
    assert_eq!(PASSES.get(), 1);
    assert_refused::<Search>(json!({"type": "find", "d": 1}), "unknown field `d`");
}

#[test]
fn a_tag_of_digits_stays_a_name_beside_a_converted_integer() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "version")]
    enum Document {
        #[serde(rename = "1")]
        First {},
        #[serde(rename = "2")]
        Second { title: String },
    }

    for value in [json!({"version": "1"}), json!({"version": "2", "title": "a"})] {
        let decoded = echo::<Tagged<Document>>(json!({"type": "Put", "id": "7", "value": value}));
        assert_eq!(decoded, json!({"type": "Put", "id": 7, "value": value}));
    }
}

#[test]
fn a_misspelled_field_is_refused_in_the_content_of_a_variant() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "t", content = "c")]
    enum Action {
        Refund { dry_run: Option<bool> },
    }

    assert_eq!(read(r#"{"t":"Refund","c":{"dry_run":true}}"#), Ok(Action::Refund { dry_run: Some(true) }));
    for json in [r#"{"t":"Refund","c":{"dryRun":true}}"#, r#"{"c":{"dryRun":true},"t":"Refund"}"#] {
        assert_refused::<Action>(json, "(the nearest name is `dry_run`) at `root.c.dryRun`");
    }
    assert_refused::<Action>(r#"{"t":"Refund","c":{"run":true}}"#, "(no name is similar)");
}

#[test]
fn a_number_does_not_become_infinite() {
    assert_refused::<Tagged<f32>>(put("1e39"), "too large for its type at `root.value`");
    assert_eq!(read_tagged::<f32>(r#""Infinity""#), f32::INFINITY);
}

#[test]
fn a_flattened_option_gets_its_conversions_or_is_refused() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Query<R> {
        key: Option<Lookup>,
        #[serde(flatten)]
        page: Option<Page>,
        #[serde(flatten)]
        rest: R,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Page {
        after: u64,
        label: String,
        limit: u8,
    }

    fn check<R: Serialize + DeserializeOwned + 'static + Debug>() {
        let text = LARGE.to_string();
        let query =
            |after: Value, limit: Value| json!({"key": text, "after": after, "label": text, "limit": limit});

        passes_at_any_size(|size| {
            let sent = vec![query(json!(text), json!(5.0)); size];
            assert_eq!(echo::<Vec<Query<R>>>(json!(sent)), json!(vec![query(json!(LARGE), json!(5)); size]));
        });
        for invalid in [query(json!(1), json!("x")), json!({"label": "a"})] {
            assert_refused::<Query<R>>(invalid, "a field of the flattened value that contains this one");
        }
    }

    check::<()>();
    check::<BTreeMap<String, Value>>();
}

/// Reads a value behind a long string and a list. Also returns the number of passes over the whole list.
fn read_large<T: Serialize + DeserializeOwned + 'static>(
    value: &Value,
) -> std::result::Result<(T, usize), String> {
    let (_, _, value) =
        read::<(String, Vec<Counted<u8>>, T)>(json!(["a".repeat(1 << 20), vec![0; 100], value]))?;
    Ok((value, PASSES.get() / 100))
}

#[test]
fn any_number_of_aliases_is_accepted_in_a_large_message() {
    let sent = json!({"type": "Put", "value": vec![Aliases::subset("old_", 0, true); 1000]});
    let (Tagged::Put { value, .. }, passes) = read_large::<Tagged<Vec<Aliases>>>(&sent).unwrap();
    assert_eq!((json!(value[999]), passes), (Aliases::subset("", 0, true), 1));
}

#[test]
fn any_number_of_sets_of_names_is_accepted() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Item {
        id: Lookup,
        #[serde(flatten)]
        fields: Aliases,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Secrets {
        #[serde(default, skip_serializing)]
        items: Vec<Aliases>,
    }

    // An `untagged` enum discards an error for the name, but not for the number.
    for id in [json!(1), json!("a")] {
        let mut items = Value::from_iter((0..128).map(|nulls| Aliases::subset("", nulls, false)));
        items.as_array_mut().unwrap().iter_mut().for_each(|item| item["id"] = id.clone());
        assert_eq!(read::<Vec<Item>>(&items).unwrap().len(), 128);
        assert!(read::<Tagged<Vec<Item>>>(put(&items)).is_ok());

        items[100]["y"] = json!(1);
        assert_refused::<Vec<Item>>(&items, "at `root[100].y`");
    }

    let mut items = Value::from_iter((0..128).map(|nulls| Aliases::subset("", nulls, true)));
    assert_eq!(read_tagged::<Secrets>(json!({"items": items})).items.len(), 128);

    items[100]["y"] = json!(1);
    assert_refused::<Tagged<Secrets>>(put(json!({"items": items})), "at `root.value.items[100].y`");
}

#[test]
fn a_member_is_unknown_if_only_the_variant_for_a_shorter_list_reads_it() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Job {
        id: u8,
        #[serde(default, skip_serializing, rename = "force")]
        _force: bool,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct LargeJob {
        id: u32,
    }
    #[derive(Debug, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Jobs {
        Small(Vec<Job>),
        Large(Vec<LargeJob>),
    }

    let mut jobs = json!(vec![json!({"id": 1}); 100]);
    (jobs[0]["force"], jobs[99]["id"]) = (json!(true), json!(1000));
    assert_refused::<Jobs>(jobs.clone(), "at `root[0].force`");

    // Another object of the type that the long list has does not show how the shorter one was read.
    assert_refused::<(Jobs, LargeJob)>(json!([jobs, {"id": 1}]), "at `root[0][0].force`");
    assert_refused::<Vec<Jobs>>(json!([[{"id": 1000}], jobs]), "at `root[1][0].force`");
}
