//! The sample services for tonic. Each method takes and returns one message.

use super::{SourceFile, Templates, counted_call, fill_template, join_methods, program_files};
use crate::service::{Method, Shape};

pub(super) fn tonic(methods: &[Method]) -> Vec<SourceFile> {
    let templates = Templates {
        main: include_str!("../templates/tonic.rs"),
        service: include_str!("../templates/tonic_service.rs"),
        server: "routes.add_service({module}::server());\n",
        channel: "channel.clone()",
    };

    let mut files = program_files(&templates, methods, |methods| {
        let calls = join_methods(methods, |method| {
            counted_call("Ok(_)", &format!("client.{}({})", method.name(), request_literal(method)))
        });
        vec![("methods", join_methods(methods, implementation)), ("calls", calls)]
    });

    let services = Method::by_service(methods).into_iter();
    let services = services.map(|methods| format!("&[\n{}\n],", join_methods(&methods, build_entry)));
    let build =
        fill_template(include_str!("../templates/tonic_build.rs"), &[("services", services.collect())]);

    files.extend([("src/types.rs".to_owned(), types(methods)), ("build.rs".to_owned(), build)]);
    files
}

/// Returns the method's entry in the list of the build script.
fn build_entry(method: Method) -> String {
    let (name, request, response) = (method.name(), request_type(method), response_type(method));
    // The wire name is in upper camel case, as in a `.proto` file.
    let route = name[..1].to_uppercase() + &name[1..].replace('_', "");
    format!("    [\"{name}\", \"{route}\", \"{request}\", \"{response}\"],")
}

fn implementation(method: Method) -> String {
    let (name, request, response) = (method.name(), request_type(method), response_type(method));
    let arguments = match method.shape {
        Shape::Order => "let order = request.into_inner();".to_owned(),
        Shape::Mixed => format!(
            "let {request} {{ name, order, urgent }} = request.into_inner();
    let Some(order) = order else {{ return Err(Status::invalid_argument(\"no order\")) }};"
        ),
    };

    format!(
        "async fn {name}(&self, request: Request<{request}>) -> Result<Response<{response}>, Status> {{
    {arguments}
    {}
    Ok(Response::new(receipt))
}}",
        method.body("Status::out_of_range(\"too large\")")
    )
}

fn request_type(method: Method) -> String {
    match method.shape {
        Shape::Order => format!("Order{}", method.number),
        Shape::Mixed => format!("Mixed{}", method.number),
    }
}

fn response_type(method: Method) -> String {
    format!("Receipt{}", method.number)
}

/// Returns the request message of a call that succeeds.
fn request_literal(method: Method) -> String {
    let (number, order) = (method.number, method.order_literal());
    match method.shape {
        Shape::Order => order,
        Shape::Mixed => {
            format!("Mixed{number} {{ name: String::from(\"name\"), order: Some({order}), urgent: true }}")
        }
    }
}

/// Returns the message types as prost generates them.
fn types(methods: &[Method]) -> String {
    let messages: String = methods.iter().map(|method| structs(*method)).collect();
    format!("//! The messages of the sample services.\n{messages}")
}

fn structs(Method { number, shape }: Method) -> String {
    let order = [
        ("uint64", "id: u64"),
        ("string, repeated", "lines: Vec<String>"),
        ("string, optional", "note: Option<String>"),
        ("double", "price: f64"),
    ];
    let receipt = [("uint64", "id: u64"), ("double", "total: f64"), ("bool", "paid: bool")];
    let mut text =
        message(&format!("Order{number}"), &order) + &message(&format!("Receipt{number}"), &receipt);
    if shape == Shape::Mixed {
        let order = format!("order: Option<Order{number}>");
        let fields = [("string", "name: String"), ("message, optional", &order), ("bool", "urgent: bool")];
        text += &message(&format!("Mixed{number}"), &fields);
    }
    text
}

/// Returns a message type. Each field has its prost type and its declaration.
fn message(name: &str, fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().enumerate().map(|(index, (kind, field))| {
        format!("    #[prost({kind}, tag = \"{}\")]\n    pub {field},\n", index + 1)
    });
    let fields: String = fields.collect();
    format!("\n#[derive(Clone, PartialEq, prost::Message)]\npub struct {name} {{\n{fields}}}\n")
}
