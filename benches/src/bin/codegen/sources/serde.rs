//! The sample services for frameworks that use serde: the baseline, RpcNet and tarpc.

use super::{SourceFile, Templates, counted_call, join_methods, program_files};
use crate::service::Method;

pub(super) fn baseline(methods: &[Method]) -> Vec<SourceFile> {
    let templates = Templates {
        main: include_str!("../templates/baseline.rs"),
        service: include_str!("../templates/baseline_service.rs"),
        server: "",
        channel: "",
    };

    crate_files(&templates, methods, |methods| {
        let functions = join_methods(methods, |method| format!("pub {}", implementation(method, "")));
        let calls = join_methods(methods, |method| counted_call("Ok(_)", &call("", method, "")));
        vec![("methods", functions), ("calls", calls)]
    })
}

pub(super) fn rpcnet(methods: &[Method]) -> Vec<SourceFile> {
    let templates = Templates {
        main: include_str!("../templates/rpcnet.rs"),
        service: include_str!("../templates/rpcnet_service.rs"),
        server: "let app = app.service({module}::server());\n",
        channel: "client.clone()",
    };

    crate_files(&templates, methods, |methods| {
        let declarations = join_methods(methods, |method| format!("    {};", signature(method, "&self, ")));
        let handlers = join_methods(methods, |method| implementation(method, "&self, "));
        let calls = join_methods(methods, |method| counted_call("Ok(_)", &call("client.", method, "")));
        vec![("declarations", declarations), ("methods", handlers), ("calls", calls)]
    })
}

pub(super) fn tarpc(methods: &[Method]) -> Vec<SourceFile> {
    let templates = Templates {
        main: include_str!("../templates/tarpc.rs"),
        service: include_str!("../templates/tarpc_service.rs"),
        server: "let {module} = {module}::serve().await?;\n",
        channel: "{module}",
    };

    crate_files(&templates, methods, |methods| {
        let declarations = join_methods(methods, |method| format!("    {};", signature(method, "")));
        let handlers = join_methods(methods, |method| implementation(method, "self, _: context::Context, "));
        // tarpc wraps the method's result in another `Result`.
        let calls = join_methods(methods, |method| {
            counted_call("Ok(Ok(_))", &call("client.", method, "context::current(), "))
        });
        vec![("declarations", declarations), ("methods", handlers), ("calls", calls)]
    })
}

fn crate_files(
    templates: &Templates,
    methods: &[Method],
    places: impl Fn(&[Method]) -> Vec<(&'static str, String)>,
) -> Vec<SourceFile> {
    let mut files = program_files(templates, methods, places);
    files.push(("src/types.rs".to_owned(), types(methods)));
    files
}

/// Returns the signature of a method. `before` contains the parameters before the arguments.
fn signature(method: Method, before: &str) -> String {
    format!("async fn {}({before}{}) -> {}", method.name(), method.parameters(), method.return_type())
}

fn implementation(method: Method, before: &str) -> String {
    format!("{} {{\n    {}\n    Ok(receipt)\n}}", signature(method, before), method.body("Failure::TooLarge"))
}

fn call(receiver: &str, method: Method, before: &str) -> String {
    format!("{receiver}{}({before}{})", method.name(), method.argument_values())
}

/// Returns the service's error type, and the structs of the methods.
fn types(methods: &[Method]) -> String {
    let structs: Vec<_> = methods.iter().map(|method| structs(*method)).collect();
    format!(
        "//! The values of the sample services.

use serde::{{Deserialize, Serialize}};

#[derive(Debug, Serialize, Deserialize)]
pub enum Failure {{
    TooLarge,
    Unknown(u64),
}}
{}",
        structs.concat()
    )
}

fn structs(Method { number, .. }: Method) -> String {
    format!(
        "
#[derive(Debug, Serialize, Deserialize)]
pub struct Order{number} {{
    pub id: u64,
    pub lines: Vec<String>,
    pub note: Option<String>,
    pub price: f64,
}}

#[derive(Debug, Serialize, Deserialize)]
pub struct Receipt{number} {{
    pub id: u64,
    pub total: f64,
    pub paid: bool,
}}
"
    )
}
