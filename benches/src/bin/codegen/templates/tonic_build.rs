//! Generates tonic's clients and servers without protoc.

use tonic_build::manual::{Builder, Method, Service};

/// For each service: the name, wire name, request type and response type of its methods.
const SERVICES: &[&[[&str; 4]]] = &[
    // {services}
];

fn main() {
    // Runs once, as in a project whose .proto files do not change.
    println!("cargo::rerun-if-changed=build.rs");

    for (number, methods) in SERVICES.iter().enumerate() {
        let mut service = Service::builder().package("sample").name(format!("Sample{number}"));
        for [name, route, input, output] in *methods {
            let method = Method::builder()
                .name(name)
                .route_name(route)
                .input_type(format!("crate::types::{input}"))
                .output_type(format!("crate::types::{output}"))
                .codec_path("tonic_prost::ProstCodec");
            service = service.method(method.build());
        }
        Builder::new().compile(&[service.build()]);
    }
}
