//! The settings of an HTTP server, and its constructors.

use std::sync::Arc;

use rpcnet::{
    Address,
    private::BearerTokens,
    schema::Schema,
    transport::{Tcp, Transport, tls::Tls},
};

use crate::{HttpError, HttpServer, access::AccessPolicy};

/// Settings of an [`HttpServer`].
///
/// Without [`bearer_tokens`](Self::bearer_tokens), [`tls`](Self::tls) or [`allow_anonymous`](Self::allow_anonymous), other hosts
/// can use only the health checks. Local programs then cannot call a server that requires client certificates. A node with a
/// certificate or token forwards their calls only to [`forwarded_services`](Self::forwarded_services).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), rpcnet_http::HttpError> {
/// use rpcnet_http::HttpServer;
///
/// # let (shop_token, prometheus_token) = ("a", "b");
/// let http = HttpServer::builder()
///     .bearer_tokens([("shop", shop_token), ("prometheus", prometheus_token)])?
///     .allow_calls(["shop"])?
///     .bind("127.0.0.1:0")
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Default)]
#[must_use]
pub struct HttpServerBuilder {
    access: AccessPolicy,
    tls: Option<Tls>,
    allow_plaintext: bool,
    forwarded: Option<Schema>,
}

impl HttpServer {
    /// Returns a builder with the default settings.
    pub fn builder() -> HttpServerBuilder {
        HttpServerBuilder::default()
    }

    /// Starts an HTTP server with the default settings.
    ///
    /// # Errors
    ///
    /// See [`HttpServerBuilder::bind`].
    pub async fn bind(address: impl Into<Address>) -> Result<Self, HttpError> {
        Self::builder().bind(address).await
    }
}

impl HttpServerBuilder {
    /// Requires a token or a client certificate for all paths except the health checks. Takes pairs of a caller's name and its
    /// token. The name is the [identity](rpcnet::Context::identity) of the caller.
    ///
    /// Programs send `Authorization: Bearer <token>`. A browser asks for a password, which is the token; the user name is ignored.
    ///
    /// # Errors
    ///
    /// Returns an error if a token is empty, or has characters other than letters, digits and `-._~+/=`.
    pub fn bearer_tokens<'a>(
        mut self,
        tokens: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, HttpError> {
        self.access.tokens = Some(BearerTokens::new(tokens)?);
        Ok(self)
    }

    /// Serves HTTPS with the certificate of `tls`, and reloads its files when they change.
    ///
    /// All paths except the health checks then require a token, or a client certificate that has a URI or DNS name and is signed by
    /// the roots of `tls`.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.access.has_tls = true;
        self.tls = Some(tls);
        self
    }

    /// Restricts calls of methods to these identities or [patterns](rpcnet::transport::IdentityPattern). Other accepted clients
    /// can only read the metrics, the page and the OpenAPI document. An empty list disables calls. Default: all accepted clients.
    ///
    /// **Workers see a forwarded call as a call of this node**, with all its permissions.
    ///
    /// # Errors
    ///
    /// Returns an error if a pattern is invalid.
    pub fn allow_calls<'a>(mut self, callers: impl IntoIterator<Item = &'a str>) -> Result<Self, HttpError> {
        self.access.callers = Some(callers.into_iter().map(str::parse).collect::<Result<_, _>>()?);
        Ok(self)
    }

    /// Rejects the calls of the token with this name, for `rpcnet-app`.
    #[doc(hidden)]
    pub fn read_only_token(mut self, name: &'static str) -> Self {
        self.access.read_only_token = Some(name);
        self
    }

    /// Accepts clients without a token or certificate from all hosts. **They can call methods**, even where RPC clients need a
    /// certificate, unless you also set [`allow_calls`](Self::allow_calls).
    pub fn allow_anonymous(mut self) -> Self {
        self.access.allow_anonymous = true;
        self
    }

    /// Allows tokens and anonymous clients without TLS beyond the loopback interface. Anyone on the network path can then read the
    /// tokens, and read and change the calls.
    pub fn allow_plaintext(mut self) -> Self {
        self.allow_plaintext = true;
        self
    }

    /// Forwards only calls to these services of other nodes, for example `Schema::of::<OrdersClient>()`.
    ///
    /// Their methods then appear in the OpenAPI document and in the metrics. The attributes of the trait set the timeouts and
    /// retries. **All accepted clients can call them with the credentials of this node**, including anonymous local programs.
    ///
    /// By default, calls to all methods are forwarded. Without an `Idempotency-Key`, they are retried only if they certainly did not run.
    /// `Schema::default()` disables forwarding. A worker still routes keyed calls of its own methods to the worker of their key.
    pub fn forwarded_services(mut self, schema: Schema) -> Self {
        self.forwarded.get_or_insert_default().services.extend(schema.services);
        self
    }

    /// Listens on `host:port`, and serves in a new task. With port 0 the system chooses a free port.
    ///
    /// This enables [`rpcnet::metrics`], and installs a global recorder for the crate `metrics` unless the program has one.
    ///
    /// # Errors
    ///
    /// Returns an error if the address is not available or needs encryption, or if the certificates cannot be loaded.
    pub async fn bind(self, address: impl Into<Address>) -> Result<HttpServer, HttpError> {
        let address = address.into();
        let transport: Arc<dyn Transport> = match &self.tls {
            Some(tls) => Arc::new(tls.for_https()?),
            None if self.allow_plaintext || self.access.is_local_only() => Arc::new(Tcp::plaintext()),
            None => Arc::new(Tcp::loopback()),
        };
        match transport.listen(&address).await {
            Ok(listener) => Ok(HttpServer::start(listener, self.access, self.forwarded)),
            Err(cause) => Err(HttpError::Listen { address, cause }),
        }
    }
}
