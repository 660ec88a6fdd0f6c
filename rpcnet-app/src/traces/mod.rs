//! Exports traces with OTLP over HTTP. The SDK reads its `OTEL_*` variables itself, but not those that turn it on and off.

mod https;

use std::{sync::OnceLock, time::Duration};

use opentelemetry::trace::TracerProvider;
use opentelemetry_http::HttpError;
use opentelemetry_otlp::{
    OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, Protocol, SpanExporter, WithExportConfig, WithHttpConfig,
};
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::warn;
use tracing_subscriber::{EnvFilter, Layer, Registry};

/// The spans of calls have the level `debug`.
const FILTER: &str = "info,rpcnet::span=debug";

/// The time that the last export can add to a shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Like the subscriber, it belongs to the process.
static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// Starts the exporter, and returns the layer that passes spans to it. Returns `None` if the variables ask for no traces.
///
/// As the specification of the variables requires, an unsupported value causes only a warning.
pub(crate) fn start() -> Option<impl Layer<Registry>> {
    let endpoint = otlp_variable("ENDPOINT").map(|url| url.to_ascii_lowercase());
    if !is_requested(endpoint.is_some()) {
        return None;
    }
    if let Some(value) =
        otlp_variable("PROTOCOL").filter(|value| !value.eq_ignore_ascii_case("http/protobuf"))
    {
        warn!(
            value,
            "OTEL_EXPORTER_OTLP_PROTOCOL is ignored: only `http/protobuf` is supported, usually on port 4318"
        );
    }

    let exporter = exporter(endpoint.as_deref())
        .inspect_err(
            |error| warn!(%error, "no traces are exported; check the variables OTEL_EXPORTER_OTLP_*"),
        )
        .ok()?;
    let provider =
        PROVIDER.get_or_init(|| SdkTracerProvider::builder().with_batch_exporter(exporter).build());

    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("rpcnet"));
    Some(layer.with_filter(EnvFilter::new(FILTER)))
}

pub(crate) fn is_started() -> bool {
    PROVIDER.get().is_some()
}

/// Exports the remaining spans, within one second. [`App::run`](crate::App::run) does this itself; a program that uses
/// [`connect`](crate::AppBuilder::connect) calls it before it ends. It does nothing if the program has its own subscriber.
pub async fn flush_traces() {
    let Some(provider) = PROVIDER.get() else { return };

    // The runtime would wait for one of its own threads at the end of `main`.
    let (done, flushed) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(provider.force_flush()));

    if !matches!(tokio::time::timeout(FLUSH_TIMEOUT, flushed).await, Ok(Ok(Ok(())))) {
        warn!("cannot export the last spans; check OTEL_EXPORTER_OTLP_ENDPOINT");
    }
}

/// Without any variable, a program would log a failed export to `localhost` every few seconds.
fn is_requested(has_endpoint: bool) -> bool {
    if variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return false;
    }

    match variable("OTEL_TRACES_EXPORTER").map(|value| value.to_ascii_lowercase()).as_deref() {
        None => has_endpoint,
        Some("none") => false,
        Some("otlp") => true,
        Some(value) => {
            warn!(value, "OTEL_TRACES_EXPORTER is ignored: only `otlp` and `none` are supported");
            has_endpoint
        }
    }
}

fn exporter(endpoint: Option<&str>) -> Result<SpanExporter, HttpError> {
    let builder = SpanExporter::builder().with_http().with_protocol(Protocol::HttpBinary);

    match endpoint {
        Some(url) if url.starts_with("https://") => {
            let millis = otlp_variable("TIMEOUT").and_then(|millis| millis.parse().ok());
            let timeout = millis.map_or(OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, Duration::from_millis);
            Ok(builder
                .with_http_client(https::Client::new(
                    otlp_variable("CERTIFICATE"),
                    client_identity(),
                    timeout,
                )?)
                .build()?)
        }
        Some(url) if !url.starts_with("http://") => {
            Err("the endpoint must start with `http://` or `https://`".into())
        }
        _ => Ok(builder.build()?),
    }
}

fn client_identity() -> Option<https::ClientIdentity> {
    let (certificate, key) = (otlp_variable("CLIENT_CERTIFICATE"), otlp_variable("CLIENT_KEY"));
    if certificate.is_some() != key.is_some() {
        warn!(
            "traces are exported without a client certificate: set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and _CLIENT_KEY"
        );
    }
    Some(https::ClientIdentity { certificate: certificate?, key: key? })
}

/// Returns a setting of the exporter: that for traces, or else that for all signals.
fn otlp_variable(setting: &str) -> Option<String> {
    ["TRACES_", ""].iter().find_map(|signal| variable(&format!("OTEL_EXPORTER_OTLP_{signal}{setting}")))
}

fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}
