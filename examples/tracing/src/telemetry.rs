//! The setup of OpenTelemetry.

// ANCHOR: init
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::{Resource, trace::SdkTracerProvider};
use tracing_subscriber::{EnvFilter, prelude::*};

/// Prints the log, and exports spans to `OTEL_EXPORTER_OTLP_ENDPOINT` (default: `http://localhost:4318`).
pub(crate) fn init(service: &'static str) -> Result<SdkTracerProvider, Box<dyn std::error::Error>> {
    let provider = SdkTracerProvider::builder()
        .with_resource(Resource::builder().with_service_name(service).build())
        .with_batch_exporter(SpanExporter::builder().with_http().build()?)
        .build();
    tracing_subscriber::registry()
        .with(EnvFilter::new("info,rpcnet::span=debug")) // the spans of calls have the level debug
        .with(tracing_subscriber::fmt::layer())
        .with(tracing_opentelemetry::layer().with_tracer(provider.tracer(service)))
        .try_init()?;
    Ok(provider)
}
// ANCHOR_END: init
