//! Resolves host names with a timeout.

use std::{fmt, io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use rpcnet::Address;
use tokio::time::timeout;

/// The timeout of a lookup: twice the time that the system's resolver waits for one server by default (`timeout` in
/// resolv.conf(5)).
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(10);

/// A host name and its addresses.
pub(crate) type ResolveResult = (String, io::Result<Vec<SocketAddr>>);

pub(crate) type ResolveFuture = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// A resolver for host names.
pub(crate) trait Resolver: fmt::Debug + Send + Sync + 'static {
    /// Returns the current addresses of `name`, which has the form `host:port`.
    fn resolve(&self, name: String) -> ResolveFuture;
}

/// The resolver of the operating system.
#[derive(Debug)]
pub(crate) struct SystemResolver;

impl Resolver for SystemResolver {
    fn resolve(&self, name: String) -> ResolveFuture {
        Box::pin(async move { Address::from(name).resolve().await })
    }
}

/// Resolves a name. Fails after 10 s.
pub(crate) async fn lookup(resolver: Arc<dyn Resolver>, name: String) -> ResolveResult {
    let result = timeout(RESOLVE_TIMEOUT, resolver.resolve(name.clone())).await;
    let timeout_error =
        |_| io::Error::new(io::ErrorKind::TimedOut, "the resolver did not respond within 10 s");
    (name, result.map_err(timeout_error).flatten())
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[derive(Debug)]
    struct HangingResolver;

    impl Resolver for HangingResolver {
        fn resolve(&self, _: String) -> ResolveFuture {
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_lookup_times_out() {
        let start = Instant::now();
        let (_, result) = lookup(Arc::new(HangingResolver), "a.example:80".to_owned()).await;
        assert_eq!(result.expect_err("there is no response").kind(), io::ErrorKind::TimedOut);
        assert_eq!(start.elapsed(), RESOLVE_TIMEOUT);
    }
}
