//! The model without schemars.

use crate::types::*;
use rpcnet::{Result, prelude::*, schema::Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use super::{assert_types, model_of, only_model, signature};

#[rpc_trait]
trait Drawings {
    async fn draw(&self, figure: Figure, priority: Option<Option<Priority>>) -> Result<Formula, FindError>;
    async fn store(&self, raw: Box<RawValue>, event: Option<Event>, maps: Maps) -> Result<Options>;
}

#[test]
fn each_variant_with_content_has_a_name() {
    assert_types(
        &model_of::<DrawingsClient>(),
        &[
            "Priority = one of low, very_high",
            "Figure = 'Point' | Figure.Circle | Figure.Segment | Figure.Rectangle | Figure.Huge",
            "Figure.Circle = {Circle: f64}",
            "Figure.Segment = {Segment: (i32, i32)}",
            "Figure.Rectangle = {Rectangle: Figure.Rectangle.Content}",
            "Figure.Rectangle.Content = {width: u32, height: u32}",
            "Formula.Sum = {Sum: [Formula]}",
        ],
    );
}

#[test]
fn only_typed_errors_are_described() {
    let model = model_of::<DrawingsClient>();

    assert_eq!(signature(&model, "draw"), "(figure: Figure, priority?: Priority?) -> Formula ! FindError");
    assert_eq!(signature(&model, "store"), "(raw: any, event?: any, maps: Maps) -> Options");
    assert!(!model.types.contains_key("AppError"));
}

#[test]
fn members_keep_their_order_and_presence() {
    assert_types(
        &model_of::<DrawingsClient>(),
        &["Options = {limit?: u32?, line?: Line?, comment?~: text?, retries?: u8}"],
    );
}

mod priced {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub(super) struct Item {
        name: String,
        unit_price: u32,
    }
}

#[derive(Serialize, Deserialize)]
struct Item {
    name: String,
}

#[derive(Serialize, Deserialize)]
enum Tree<T> {
    Leaf { value: T },
    Branch(Vec<Tree<T>>),
}

#[rpc_trait]
trait Forward {
    async fn a(&self, item: Item, tree: Tree<u8>) -> Result<Page<Line>>;
    async fn b(&self, item: priced::Item, tree: Tree<String>) -> Result<Page<Page<u64>>>;
    async fn c(&self, boxed: Page<Box<Line>>) -> Result<Page<Vec<Line>>>;
}

#[rpc_trait]
trait Backward {
    async fn c(&self, boxed: Page<Box<Line>>) -> Result<Page<Vec<Line>>>;
    async fn b(&self, item: priced::Item, tree: Tree<String>) -> Result<Page<Page<u64>>>;
    async fn a(&self, item: Item, tree: Tree<u8>) -> Result<Page<Line>>;
}

#[test]
fn names_come_from_the_content_and_not_from_the_order_of_methods() {
    let model = model_of::<ForwardClient>();
    assert_eq!(signature(&model, "a"), "(item: Item, tree: TreeOfU8) -> PageOfLine");
    assert_eq!(signature(&model, "b"), "(item: ItemWithUnitPrice, tree: TreeOfString) -> PageOfPageOfU64");
    assert_eq!(signature(&model, "c"), "(boxed: PageOfLine) -> PageOfListOfLine");
    assert_types(
        &model,
        &["TreeOfU8.Leaf.Content = {value: u8}", "TreeOfString.Branch = {Branch: [TreeOfString]}"],
    );

    let file = Schema::of::<BackwardClient>().to_json();
    assert_eq!(model_of::<BackwardClient>(), model);
    assert_eq!(only_model(&Schema::from_json(&file).unwrap()), model);
}

/// Reads a schema whose only method returns `result`.
fn edited_schema(result: &Value, types: &Value) -> Schema {
    let method = json!({
        "kind": "unary", "idempotency": "read", "arguments": [], "result": result, "error": {"named": "Lost"},
    });
    let file = json!({"services": {"Edited": {"methods": {"get": method}, "types": types}}});
    Schema::from_json(&file.to_string()).unwrap()
}

#[test]
fn defects_of_an_edited_file_are_repaired() {
    let field = json!({"name": "a", "type": {"list": {"named": "Twice"}}});
    let types = json!({
        "Ping": {"newtype": {"option": {"named": "Pong"}}},
        "Pong": {"newtype": {"named": "Ping"}},
        "Twice": {"struct": {"fields": [field, field]}},
        "Never": {"enum": {"variants": []}},
        "Unused": {"newtype": "bool"},
    });
    let result = json!({"tuple": [
        {"unsigned": 0}, {"signed": 33}, {"unsigned": u32::MAX}, {"float": 7}, {"option": {"named": "Lost"}},
        {"named": "Ping"}, {"named": "Twice"}, {"named": "Never"},
    ]});
    let model = only_model(&edited_schema(&result, &types));

    assert_eq!(signature(&model, "get"), "() -> (u8, i64, u128, f32, any, Ping, Twice, Never) ! any");
    assert_types(&model, &["Ping = any", "Twice = {a: [Twice]}", "Never = any"]);
    assert_eq!(model.types.len(), 3);
}

#[test]
fn long_chain_of_types_with_one_name_keeps_all_of_them() {
    let name = |number| if number == 1 { "Link".to_owned() } else { format!("Link_{number}") };
    let link = |number| (name(number), json!({"newtype": {"list": {"named": name(number + 1)}}}));
    let types = Value::Object((1..=200).map(link).collect());

    assert_eq!(only_model(&edited_schema(&json!({"named": "Link"}), &types)).types.len(), 200);
}

#[test]
fn derived_name_does_not_replace_a_declared_one() {
    let types = json!({
        "Page": {"newtype": "bool"},
        "Page_2": {"newtype": "char"},
        "PageOfBool": {"newtype": "string"},
    });
    let result = json!({"tuple": [{"named": "Page"}, {"named": "Page_2"}, {"named": "PageOfBool"}]});

    let model = only_model(&edited_schema(&result, &types));
    assert_types(&model, &["PageOfBool_2 = bool", "PageOfChar = char", "PageOfBool = text"]);
}
