//! The model with `#[rpc_trait(schemars)]`.

use std::collections::{BTreeMap, HashMap};

use crate::{samples::SamplesClient, types::*};
use chrono::{DateTime, NaiveDateTime, Utc};
use rpcnet::{
    Result,
    prelude::*,
    schema::{Schema, check, plain::Form},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{assert_types, model_of, only_model, signature};

#[test]
fn each_representation_of_an_enum_is_a_union() {
    assert_types(
        &model_of::<SamplesClient>(),
        &[
            "Priority = one of low, very_high",
            "Figure = 'Point' | Figure.Circle | Figure.Segment | Figure.Rectangle | Figure.Huge",
            "Figure.Rectangle.Content = {width: u32, height: u32}",
            "Event = Event.started | Event.uploaded | Event.counted | Event.ordered by type",
            "Event.uploaded = {type: 'uploaded', name: text, content: binary}",
            "Event.counted = {type: 'counted', total: u64, change: i64}",
            "Event.ordered = {type: 'ordered', product: text, count: u32, weight: f64, note?: text?}",
            "Command = Command.Stop | Command.Say | Command.Move | Command.Write | Command.Seek by kind",
            "Command.Stop = {kind: 'Stop'}",
            "Command.Move = {kind: 'Move', data: Command.Move.Content}",
            "Command.Write = {kind: 'Write', data: binary}",
            "Lookup = u64 | text | Lookup.Range",
            "Lookup.Range = {first: u32, last: u32}",
            "Article = {title: text, author: text, revision: u64}",
            "Labels = {name: text, ..text}",
        ],
    );
}

#[rpc_trait]
trait Traced {
    async fn a(
        &self,
        a: Maps,
        b: Options,
        c: Attachment,
        d: Integers,
        e: Floats,
    ) -> Result<Formula, FindError>;
    async fn b(
        &self,
        a: Booking,
        b: Page<Line>,
        c: Page<u64>,
        d: Category,
        e: [u8; 3],
    ) -> Result<Option<Value>>;
    async fn c(&self, items: Streaming<u8>, limit: Option<char>) -> Result<Streaming<Bytes>>;
}

#[rpc_trait(schemars, name = "Traced")]
trait Described {
    async fn c(&self, items: Streaming<u8>, limit: Option<char>) -> Result<Streaming<Bytes>>;
    async fn b(
        &self,
        a: Booking,
        b: Page<Line>,
        c: Page<u64>,
        d: Category,
        e: [u8; 3],
    ) -> Result<Option<Value>>;
    async fn a(
        &self,
        a: Maps,
        b: Options,
        c: Attachment,
        d: Integers,
        e: Floats,
    ) -> Result<Formula, FindError>;
}

#[test]
fn option_keeps_all_that_the_trace_finds() {
    let traced = model_of::<TracedClient>();
    let described = model_of::<DescribedClient>();
    assert_eq!(described.methods, traced.methods);
    assert!(described.types.keys().eq(traced.types.keys()), "{:?}", described.types.keys());

    for (name, named) in &traced.types {
        assert_types(&described, &[&format!("{name} = {}", super::form(&named.form))]);
    }
}

#[test]
fn option_is_no_change_for_the_check() {
    let traced = Schema::of::<TracedClient>();
    let described = Schema::of::<DescribedClient>();

    assert_eq!(check(&traced, &described).changes, []);
    assert_eq!(check(&described, &traced).changes, []);
}

#[derive(Serialize, Deserialize, JsonSchema, PartialEq, Eq, Hash)]
enum Size {
    Small,
    Large,
}

#[derive(Serialize, Deserialize, JsonSchema, PartialEq, Eq, Hash)]
enum Color {
    /// Like a tomato.
    Red,
    Green,
}

/// A change of the stock.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "op")]
enum Change {
    /// Replaces all counts.
    Count {
        /// By shelf.
        shelves: BTreeMap<u16, BTreeMap<i8, f32>>,
        ids: Vec<BTreeMap<Uuid, Option<Bytes>>>,
        flags: BTreeMap<bool, Vec<u8>>,
    },
    Sort {
        sizes: HashMap<Size, u8>,
        colors: HashMap<Color, u8>,
        favorite: Color,
    },
    Plan {
        at: DateTime<Utc>,
        local: NaiveDateTime,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        steps: Vec<Change>,
    },
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", content = "value")]
enum Outcome<T> {
    Done(T),
    Failed(AppError),
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Entry {
    id: u8,
    #[serde(flatten)]
    outcome: Outcome<bool>,
    #[serde(flatten)]
    audit: Option<Audit>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Nested {
    Leaf(Line),
    List(Vec<Nested>),
    Missing,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename = "Größe/~ 1")]
struct OddName(i16);

trait StockName {
    const SERVICE: &'static str;
}

impl StockName for u32 {
    const SERVICE: &'static str = "Stock";
}

#[rpc_trait(schemars, name = T::SERVICE)]
trait Stock<T: StockName> {
    async fn apply(&self, change: Option<Change>, entry: Entry, nested: Nested) -> Result<OddName>;
    async fn poll(&self, previous: Outcome<String>) -> Result<Outcome<T>>;
}

#[test]
fn keys_bytes_and_formats_are_right_inside_a_tagged_enum() {
    assert_types(
        &model_of::<StockClient<u32>>(),
        &[
            "Change.Count = {op: 'Count', shelves: <u16, <i8, f32>>, ids: [<uuid, binary?>], flags: <bool, [u8]>}",
            "Change.Sort = {op: 'Sort', sizes: <Change.Sort.Key, u8>, colors: <Color, u8>, favorite: Color}",
            "Change.Sort.Key = one of Small, Large",
            "Change.Plan = {op: 'Plan', at: date-time, local: text, steps?~: [Change]}",
        ],
    );
}

#[test]
fn generic_flattened_and_recursive_enums_are_described() {
    let model = model_of::<StockClient<u32>>();

    assert_eq!(signature(&model, "poll"), "(previous: OutcomeOfString) -> OutcomeOfU32");
    assert_types(
        &model,
        &[
            "OutcomeOfU32.Done = {state: 'Done', value: u32}",
            "AppError = {message: text, causes: [text]}",
            "Entry = Entry.Done | Entry.Failed by state",
            "Entry.Done = {id: u8, state: 'Done', value: bool, author?~: text, revision?~: u64}",
            "Nested = Line | [Nested] | null",
            "Größe/~ 1 = i16",
        ],
    );
}

#[test]
fn comments_of_types_variants_and_fields_reach_the_model() {
    let types = model_of::<StockClient<u32>>().types;
    let Form::Object { members, .. } = &types["Change.Count"].form else { panic!("a variant is an object") };

    assert_eq!(types["Change"].docs, "A change of the stock.");
    assert_eq!(types["Change.Count"].docs, "Replaces all counts.");
    assert_eq!(types["Change.Sort"].docs, "");
    assert_eq!(types["Color"].docs, "- `Red`: Like a tomato.");
    assert_eq!(members[1].docs, "By shelf.");
}

/// Its JSON Schema differs from what serde reads.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Upload {
    #[schemars(with = "Vec<u8>")]
    content: Bytes,
    #[schemars(with = "String")]
    id: Uuid,
    #[schemars(with = "Value")]
    sizes: HashMap<Size, Color>,
    fallback: Color,
}

#[rpc_trait(schemars)]
trait Uploads {
    async fn upload(&self, upload: Upload) -> Result<()>;
}

#[test]
fn trace_corrects_a_json_schema() {
    assert_types(
        &model_of::<UploadsClient>(),
        &[
            "Upload = {content: binary, id: uuid, sizes: <Size, Color>, fallback: Color}",
            "Size = one of Small, Large",
        ],
    );
}

struct Shelves;

impl Stock<u32> for Shelves {
    async fn apply(&self, _: Option<Change>, _: Entry, _: Nested) -> Result<OddName> {
        Ok(OddName(0))
    }

    async fn poll(&self, _: Outcome<String>) -> Result<Outcome<u32>> {
        Ok(Outcome::Done(0))
    }
}

#[tokio::test]
async fn model_travels_through_the_schema_method() {
    let builder = Server::builder().service(StockServer::new(Shelves)).serve_schema();
    let server = builder.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let channel = Channel::connect(address).await.unwrap();
    let file = channel.call(Schema::METHOD, Bytes::new()).await.unwrap();
    let fetched = Schema::from_json(str::from_utf8(&file).unwrap()).unwrap();
    assert_eq!(fetched, Schema::of::<StockClient<u32>>());
    assert_types(&only_model(&fetched), &["OutcomeOfU32.Done = {state: 'Done', value: u32}"]);
}

#[test]
fn option_adds_only_one_member_to_the_file() {
    let file_of = |schema: Schema| serde_json::from_str::<Value>(&schema.to_json()).unwrap();
    let mut file = file_of(Schema::of::<DescribedClient>());
    file["services"]["Traced"].as_object_mut().unwrap().remove("plain").unwrap();

    // The numbers in `Page_2` are the same, because one method has both types.
    assert_eq!(file, file_of(Schema::of::<TracedClient>()));
}

#[test]
fn edited_model_is_repaired_and_follows_the_methods() {
    let mut file: Value = serde_json::from_str(&Schema::of::<StockClient<u32>>().to_json()).unwrap();
    let service = &mut file["services"]["Stock"];
    service["methods"].as_object_mut().unwrap().remove("apply");

    let types = &mut service["plain"]["types"];
    types["OutcomeOfU32.Done"]["form"] = json!({"alias": {"named": "Lost"}});
    types["OutcomeOfString.Done"]["form"] = json!({"alias": {"nullable": {"named": "OutcomeOfString"}}});

    let model = only_model(&Schema::from_json(&file.to_string()).unwrap());
    assert_types(
        &model,
        &["OutcomeOfU32 = OutcomeOfU32.Done | OutcomeOfU32.Failed", "OutcomeOfString = any"],
    );
    assert!(!model.types.contains_key("Change"));
}
