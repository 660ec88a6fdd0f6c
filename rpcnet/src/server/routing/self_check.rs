//! Warnings about settings with which a server starts, but cannot serve its clients.

use tracing::{error, warn};

use super::router::Router;
use crate::transport::{Address, Identity};

/// Logs each problem of a server that starts to serve. `identity` is that of its certificate.
pub(crate) fn warn_about_settings(router: &Router, address: &Address, identity: Option<&Identity>) {
    for pattern in router.access_rules().callers().map(ToString::to_string) {
        if let Some(problem) = pattern_problem(&pattern, identity) {
            warn!(%address, pattern, "{problem}");
        }
    }

    // `bind` has checked only the methods and rules that the builder had.
    for missing in router.access_rules().missing_rules(&router.method_names()) {
        error!(%address, "a method without an access rule rejects all calls; add `{}`", missing.line);
    }
}

/// Returns why a pattern of an access rule probably matches no client.
fn pattern_problem(pattern: &str, identity: Option<&Identity>) -> Option<String> {
    let identity = identity?;
    if pattern.contains([' ', '\t', '\n', '\r', ',']) {
        let problem = "the pattern of an access rule contains white space or a comma, so it matches no certificate; pass each \
                       identity to `allow` as an item of its own";
        return Some(problem.to_owned());
    }

    let (allowed, own) = (trust_domain(pattern)?, trust_domain(identity.as_str())?);
    (allowed != own).then(|| {
        format!(
            "an access rule allows callers from the trust domain `{allowed}`, but this server is in `{own}`; correct the \
             pattern in `allow`, unless the roots include the authority of that domain"
        )
    })
}

/// Returns the host of a SPIFFE id or pattern.
fn trust_domain(uri: &str) -> Option<&str> {
    uri.strip_prefix("spiffe://")?.split('/').next()
}
