//! Lets the scripts of listed web sites use the port (CORS).

use std::time::Duration;

use axum::http::{HeaderName, HeaderValue, Method, Uri, header};
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};

use crate::HttpError;

/// The time for which a browser can reuse the result of a preflight. Its own default of 5 s doubles the requests of most pages.
const PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);

pub(crate) fn layer(origins: Vec<HeaderValue>) -> CorsLayer {
    CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins))
        .allow_methods([Method::GET, Method::POST])
        // Each header can be metadata.
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([
            HeaderName::from_static("rpcnet-executed"),
            HeaderName::from_static(rpcnet::workspace::ResumeMark::NAME),
            header::RETRY_AFTER,
            header::WWW_AUTHENTICATE,
        ])
        .max_age(PREFLIGHT_MAX_AGE)
}

/// Returns an origin as browsers send it: in lower case, and without the default port of its scheme.
pub(crate) fn parse_origin(origin: &str) -> Result<HeaderValue, HttpError> {
    let invalid = |advice: &str| HttpError::Origin { origin: origin.to_owned(), advice: advice.to_owned() };
    let malformed = || {
        invalid(
            "use `scheme://host` or `scheme://host:port` in ASCII, such as `https://shop.example` or `http://localhost:5173`",
        )
    };
    if origin.contains('*') {
        return Err(invalid("wildcards are not supported; list each origin, such as `https://shop.example`"));
    }

    let text = origin.to_ascii_lowercase();
    let uri: Uri = text.parse().map_err(|_| malformed())?;
    let (scheme, host) =
        uri.scheme_str().zip(uri.host()).filter(|(_, host)| !host.is_empty()).ok_or_else(malformed)?;

    let without_port = format!("{scheme}://{host}");
    let with_port =
        uri.port_u16().map_or_else(|| without_port.clone(), |port| format!("{without_port}:{port}"));
    if text != with_port {
        return Err(invalid(&format!(
            "an origin has only a scheme, a host and a port up to 65535; use `{with_port}`"
        )));
    }

    let has_default_port = matches!((scheme, uri.port_u16()), ("http", Some(80)) | ("https", Some(443)));
    HeaderValue::try_from(if has_default_port { without_port } else { with_port }).map_err(|_| malformed())
}
