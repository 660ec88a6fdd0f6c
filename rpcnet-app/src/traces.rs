//! Exports traces with OTLP over HTTP. The SDK reads its `OTEL_*` variables itself, but not those that turn it on and off.

use std::{sync::OnceLock, time::Duration};

use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use crate::error::StartError;

/// The spans of calls have the level `debug`.
const FILTER: &str = "info,rpcnet::span=debug";

/// The time that the last export can add to a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Like the subscriber, it belongs to the process.
static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// Starts the exporter, and returns the layer that passes spans to it. Returns `None` if the variables ask for no traces.
pub(crate) fn start() -> Result<Option<impl Layer<Registry>>, StartError> {
    if !is_requested(|name| std::env::var(name).ok())? {
        return Ok(None);
    }

    let exporter = SpanExporter::builder().with_http().build().map_err(|error| StartError::Variable {
        name: "OTEL_EXPORTER_OTLP_ENDPOINT",
        problem: error.to_string(),
    })?;
    let provider =
        PROVIDER.get_or_init(|| SdkTracerProvider::builder().with_batch_exporter(exporter).build());

    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("rpcnet"));
    Ok(Some(layer.with_filter(EnvFilter::new(FILTER))))
}

pub(crate) fn is_started() -> bool {
    PROVIDER.get().is_some()
}

/// Exports the remaining spans.
pub(crate) async fn flush() {
    let Some(provider) = PROVIDER.get() else { return };

    // The runtime would wait for one of its own threads at the end of `main`.
    let (done, flushed) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(provider.force_flush()));

    if !matches!(tokio::time::timeout(FLUSH_TIMEOUT, flushed).await, Ok(Ok(Ok(())))) {
        tracing::warn!("cannot export the last spans; check OTEL_EXPORTER_OTLP_ENDPOINT");
    }
}

/// Without any variable, a program would log a failed export to `localhost` every few seconds.
fn is_requested(variable: impl Fn(&str) -> Option<String>) -> Result<bool, StartError> {
    let value = |name: &'static str| {
        let value = variable(name)?.trim().to_ascii_lowercase();
        (!value.is_empty()).then_some((name, value))
    };
    let has_value = |name, expected| value(name).is_some_and(|(_, value)| value == expected);

    let exporter = value("OTEL_TRACES_EXPORTER");
    let endpoint =
        value("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").or_else(|| value("OTEL_EXPORTER_OTLP_ENDPOINT"));
    let is_off = has_value("OTEL_SDK_DISABLED", "true") || has_value("OTEL_TRACES_EXPORTER", "none");
    if is_off || exporter.is_none() && endpoint.is_none() {
        return Ok(false);
    }

    if let Some((name, _)) = endpoint.filter(|(_, url)| !url.starts_with("http://")) {
        let problem =
            "only a URL with `http://` is supported; send the spans to a collector nearby".to_owned();
        return Err(StartError::Variable { name, problem });
    }

    let protocol =
        value("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL").or_else(|| value("OTEL_EXPORTER_OTLP_PROTOCOL"));
    for (setting, supported) in [(exporter, "otlp"), (protocol, "http/protobuf")] {
        if let Some((name, _)) = setting.filter(|(_, value)| value != supported) {
            return Err(StartError::Variable { name, problem: format!("only `{supported}` is supported") });
        }
    }
    Ok(true)
}
