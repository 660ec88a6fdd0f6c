//! Checks that `values.json` has calls for all methods, and that the schemas describe the types.

mod model;

use crate::samples::{BasicsClient, SamplesClient};
use rpcnet::{CallKind, schema::Schema};
use serde_json::Value;

#[test]
fn each_unary_method_has_sample_values() {
    let values: Value = serde_json::from_str(include_str!("../../values.json")).expect("the file is JSON");
    let calls = values["calls"].as_array().expect("`calls` is an array");

    let mut services = Schema::of::<SamplesClient>().services;
    services.extend(Schema::of::<BasicsClient>().services);
    for (service, schema) in services {
        for (method, _) in schema.methods.iter().filter(|(_, method)| method.kind == CallKind::Unary) {
            let name = format!("{service}/{method}");
            let has_values =
                values["echoes"][&name].is_array() || calls.iter().any(|call| call["method"] == name);
            assert!(has_values, "add {name} to values.json");
        }
    }
}
