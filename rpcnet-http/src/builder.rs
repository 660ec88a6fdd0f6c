//! The settings of an HTTP server, and its constructors.

use std::{sync::Arc, time::Duration};

use axum::http::HeaderValue;
use rpcnet::{
    Address,
    schema::Schema,
    transport::{BoxFuture, Tcp, Transport, tls::Tls},
    workspace::BearerTokens,
};

use crate::{
    HttpError, HttpServer, access::AccessPolicy, cors, limits::HttpLimits, listener::Port, process::Process,
    routes::Routes,
};

/// Settings of an [`HttpServer`].
///
/// Without a token, [`tls`](Self::tls) or [`allow_anonymous`](Self::allow_anonymous), other hosts can use only the health checks. Local
/// programs then cannot call a server that requires client certificates.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), rpcnet_http::HttpError> {
/// use rpcnet_http::HttpServer;
///
/// # let (shop_token, prometheus_token) = ("a", "b");
/// let http = HttpServer::builder()
///     .bearer_tokens([("shop", shop_token)])?
///     .monitoring_token(prometheus_token)?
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
    forwarded: Schema,
    origins: Vec<HeaderValue>,
    limits: HttpLimits,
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
    /// Adds tokens for calls, as pairs of a caller's name and its token. The name is the [identity](rpcnet::Context::identity) of the
    /// caller. All paths except the health checks then require a token or a client certificate.
    ///
    /// Programs send `Authorization: Bearer <token>`. These tokens monitor only if [`allow_monitoring`](Self::allow_monitoring) lists them.
    ///
    /// # Errors
    ///
    /// Returns an error if a token is empty, or has characters other than letters, digits and `-._~+/=`.
    pub fn bearer_tokens<'a>(
        mut self,
        tokens: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Self, HttpError> {
        self.access.tokens.get_or_insert(BearerTokens::new([])?).add(tokens)?;
        Ok(self)
    }

    /// Adds a token that reads the metrics, the live page and the OpenAPI document, and calls no method. All paths except the health
    /// checks then require a token or a client certificate. An `App` passes `RPCNET_MONITORING_TOKEN`.
    ///
    /// A browser asks for a password, which is the token; the user name is ignored. The page shows the texts of errors, which can
    /// contain the data of clients.
    ///
    /// # Errors
    ///
    /// See [`bearer_tokens`](Self::bearer_tokens).
    pub fn monitoring_token(mut self, token: &str) -> Result<Self, HttpError> {
        self.access.monitoring_tokens.get_or_insert(BearerTokens::new([])?).add([("monitoring", token)])?;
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

    /// Restricts calls of methods to these identities or [patterns](rpcnet::transport::IdentityPattern). An empty list
    /// disables calls. Default: all accepted clients, except those with the [monitoring token](Self::monitoring_token).
    ///
    /// **Workers see a forwarded call as a call of this node**, with all its permissions, unless you set
    /// [`forward_identities`](Self::forward_identities).
    ///
    /// # Errors
    ///
    /// Returns an error if a pattern is invalid.
    pub fn allow_calls<'a>(mut self, callers: impl IntoIterator<Item = &'a str>) -> Result<Self, HttpError> {
        self.access.callers = Some(callers.into_iter().map(str::parse).collect::<Result<_, _>>()?);
        Ok(self)
    }

    /// Lets these identities or [patterns](rpcnet::transport::IdentityPattern) read the metrics and the live page, with the texts of
    /// errors. They keep their right to call methods, and get the complete errors of these calls instead of a trace id.
    ///
    /// By default, only the [monitoring token](Self::monitoring_token) can monitor, or each local program if the port accepts no other
    /// clients.
    ///
    /// # Errors
    ///
    /// Returns an error if a pattern is invalid.
    pub fn allow_monitoring<'a>(
        mut self,
        clients: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, HttpError> {
        self.access.monitors = Some(clients.into_iter().map(str::parse).collect::<Result<_, _>>()?);
        Ok(self)
    }

    /// Accepts clients without a token or certificate from all hosts. **They can call methods**, even where RPC clients need a
    /// certificate, unless you also set [`allow_calls`](Self::allow_calls). They cannot monitor.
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

    /// Forwards calls to these services of other nodes, for example `Schema::of::<OrdersClient>()`. Default: none.
    ///
    /// Their methods then appear in the OpenAPI document and in the metrics. The attributes of the trait set the timeouts and
    /// retries. **All accepted clients can call them with the credentials of this node**, including anonymous local programs. Restrict
    /// them with [`allow_calls`](Self::allow_calls), or in an `App` with its access rules.
    ///
    /// A worker needs no setting to route keyed calls of its own methods to the worker of their key.
    pub fn forwarded_services(mut self, schema: Schema) -> Self {
        self.forwarded.services.extend(schema.services);
        self
    }

    /// Forwards each call [on behalf of](rpcnet::CallOptions::on_behalf_of) its HTTP client, and rejects those of anonymous ones. The
    /// access rules and the handlers of the workers then see the client instead of this node. Default: off.
    ///
    /// The workers must list this node in [`allow_on_behalf`](rpcnet::ServerBuilder::allow_on_behalf).
    pub fn forward_identities(mut self) -> Self {
        self.access.forwards_identities = true;
        self
    }

    /// Allows scripts of these web sites to use the paths (CORS), for example `["https://shop.example"]`. Default: none.
    ///
    /// The other settings still decide whether a request is accepted. **Without tokens or certificates, these sites can call
    /// methods through each browser that the port accepts.**
    ///
    /// # Errors
    ///
    /// Returns an error if an origin does not have the form `scheme://host` or `scheme://host:port`. There are no wildcards.
    pub fn allow_origins<'a>(
        mut self,
        origins: impl IntoIterator<Item = &'a str>,
    ) -> Result<Self, HttpError> {
        self.origins = origins.into_iter().map(cors::parse_origin).collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Sets the number of connections that run requests at the same time. Further requests wait for
    /// [`queue_timeout`](Self::queue_timeout), and idle connections are closed to make room.
    ///
    /// Up to 128 more connections are open for waiting requests, health checks and `/metrics`. Default: half of the process's
    /// limit of open files, but at most 2048; 512 on Windows.
    ///
    /// Half as many calls of `status` can wait for a durable request. Further ones return its state at once.
    ///
    /// A limit that you set has no reserve, unless you also set [`connections_reserve`](Self::connections_reserve).
    pub fn connections_max(mut self, connections: usize) -> Self {
        self.limits.connections_max = HttpLimits::clamp_count(connections);
        self.limits.connections_reserve.get_or_insert(0);
        self
    }

    /// Sets the connections beyond [`connections_max`](Self::connections_max) for clients that find that limit full. Default: a quarter of
    /// it, or 0 if it is set.
    ///
    /// Clients share it like [`bodies_reserve_bytes`](Self::bodies_reserve_bytes), so one client with many open streams does not block the
    /// other clients.
    pub fn connections_reserve(mut self, connections: usize) -> Self {
        self.limits.connections_reserve = Some(connections);
        self
    }

    /// Sets the number of concurrent requests of an HTTP/2 connection. Clients hold back further ones. Default: 256.
    pub fn http2_streams_max(mut self, streams: u32) -> Self {
        self.limits.http2_streams_max = streams.max(1);
        self
    }

    /// Sets the maximum size of a request's body, both as it is sent and after decompression. Default: 4 MiB.
    ///
    /// The [limit of the RPC server](rpcnet::Limits) for a message applies too.
    pub fn body_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.body_bytes_max = HttpLimits::clamp_count(bytes);
        self
    }

    /// Sets the maximum size of the bodies of all running requests together. Further requests wait for
    /// [`queue_timeout`](Self::queue_timeout). Default: 128 MiB. It is at least [`body_bytes_max`](Self::body_bytes_max).
    ///
    /// A limit that you set has no reserve, unless you also set [`bodies_reserve_bytes`](Self::bodies_reserve_bytes).
    pub fn all_bodies_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.all_bodies_bytes_max = bytes;
        self.limits.bodies_reserve_bytes.get_or_insert(0);
        self
    }

    /// Sets the memory beyond [`all_bodies_bytes_max`](Self::all_bodies_bytes_max) for clients that find that limit full. Default:
    /// 32 MiB, or 0 if that limit is set.
    ///
    /// A client gets room in the reserve only if at least as much stays free as its bodies already take. One client with many
    /// uploads therefore does not delay the other clients. Clients are told apart by their identity, or else by their IP address.
    pub fn bodies_reserve_bytes(mut self, bytes: usize) -> Self {
        self.limits.bodies_reserve_bytes = Some(bytes);
        self
    }

    /// Sets how long a request waits for its turn, and for the memory of its body, before it gets status 429. Default: 5 s.
    ///
    /// A new connection has the same time for its first request before a full port can close it. A full port delays health
    /// checks by this time if its calls are stuck, and by at most four times as long if they make progress.
    pub fn queue_timeout(mut self, timeout: Duration) -> Self {
        self.limits.queue_timeout = HttpLimits::clamp_timeout(timeout);
        self
    }

    /// Sets the time in which a new connection must send its first request, and in which each body must arrive. Default: 30 s.
    pub fn read_timeout(mut self, timeout: Duration) -> Self {
        self.limits.read_timeout = HttpLimits::clamp_timeout(timeout);
        self
    }

    /// Sets how long a client can leave a response unread before its connection is closed. Default: 30 s.
    ///
    /// Each progress starts the time again, so it does not limit the duration of a call or a stream.
    pub fn write_timeout(mut self, timeout: Duration) -> Self {
        self.limits.write_timeout = HttpLimits::clamp_timeout(timeout);
        self
    }

    /// Sets how long a connection stays open between two requests. Default: 75 s.
    ///
    /// It should exceed the idle timeout of a load balancer, which would otherwise send a request while the connection closes.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.limits.idle_timeout = HttpLimits::clamp_timeout(timeout);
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
        // Boxed, so that the crates that await this future do not compile it again.
        fn boxed(
            builder: HttpServerBuilder,
            address: Address,
        ) -> BoxFuture<'static, Result<HttpServer, HttpError>> {
            Box::pin(builder.listen(address))
        }
        boxed(self, address.into()).await
    }

    async fn listen(self, address: Address) -> Result<HttpServer, HttpError> {
        let tls = self.tls.as_ref().map(Tls::for_https).transpose()?;

        let listener = match &tls {
            Some(tls) => tls.listen_without_handshakes(&address).await,
            None if self.allow_plaintext || self.access.is_local_only() => {
                Tcp::plaintext().listen_for_http(&address).await
            }
            None => Tcp::loopback().listen_for_http(&address).await,
        };
        let listener = listener.map_err(|cause| HttpError::Listen { address, cause })?;

        let is_deployed = self.allow_plaintext || !listener.address().is_loopback();
        let routes = self.into_routes();
        routes.process.add_part(is_deployed);

        Ok(HttpServer::start(routes, Some(Port { listener, tls })))
    }

    /// Starts an HTTP server without a port, for an application that mounts its [`service`](HttpServer::service). It enables the
    /// metrics as [`bind`](Self::bind) does.
    ///
    /// The application owns the connections. It therefore provides the encryption for tokens, and the limits of connections.
    ///
    /// # Errors
    ///
    /// Returns an error if [`tls`](Self::tls) is set.
    pub async fn build(self) -> Result<HttpServer, HttpError> {
        if self.tls.is_some() {
            return Err(HttpError::TlsWithoutPort);
        }
        Ok(HttpServer::start(self.into_routes(), None))
    }

    fn into_routes(self) -> Routes {
        Routes::new(Arc::new(Process::new(self.access, self.forwarded)), self.origins, self.limits)
    }
}
