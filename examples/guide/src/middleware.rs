//! Middleware for clients and servers: tower layers.

use std::{
    task::{Context as TaskContext, Poll},
    time::Duration,
};

use rpcnet::{
    Idempotency, Identity, Metadata, Response,
    layer::{AuthorizeLayer, BearerLayer, ClientRequest, ServerRequest, TraceLayer},
};
use rpcnet_app::prelude::*;
use tower::{Layer, Service, ServiceBuilder};

#[rpc_trait]
trait Accounts {
    #[rpc(read)]
    async fn balance(&self, account: String) -> rpcnet::Result<i64>;

    async fn deposit(&self, account: String, cents: i64) -> rpcnet::Result<()>;

    #[rpc(read)]
    async fn audit(&self) -> rpcnet::Result<()>;
}

struct AccountsService;

impl Accounts for AccountsService {
    async fn balance(&self, _account: String) -> rpcnet::Result<i64> {
        Ok(7)
    }

    async fn deposit(&self, _account: String, _cents: i64) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn audit(&self) -> rpcnet::Result<()> {
        tokio::time::sleep(Duration::from_secs(3600)).await;
        Ok(())
    }
}

#[expect(dead_code, reason = "it reads the environment")]
async fn serve() -> rpcnet::Result<()> {
    // ANCHOR: server
    let settings = App::from_env()?.with_server(|server| {
        server
            .layer(TraceLayer::new()) // the outermost layer: it sees the final result
            .layer(ServiceBuilder::new().load_shed().concurrency_limit(64).timeout(Duration::from_secs(2)))
    });
    settings.bind().await?.service(AccountsServer::new(AccountsService)).run().await?;
    // ANCHOR_END: server
    Ok(())
}

#[expect(dead_code, reason = "it reads the environment")]
async fn call() -> rpcnet::Result<i64> {
    // ANCHOR: client
    let cluster = App::from_env()?.connect().await?;
    let accounts = AccountsClient::new(cluster.layer(ServiceBuilder::new().concurrency_limit(8)));
    // ANCHOR_END: client
    Ok(accounts.balance("ann".into()).await?)
}

#[tokio::test(start_paused = true)]
async fn a_server_and_a_client_have_layers() -> rpcnet::Result<()> {
    let server = Server::builder()
        .service(AccountsServer::new(AccountsService))
        .layer(TraceLayer::new())
        .layer(ServiceBuilder::new().load_shed().concurrency_limit(64).timeout(Duration::from_secs(2)));
    let channel = server.in_process()?;

    let accounts = AccountsClient::new(channel.layer(ServiceBuilder::new().concurrency_limit(8)));
    assert_eq!(accounts.balance("ann".into()).await?, 7);

    let error = accounts.audit().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::Unknown));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_shed_call_can_be_retried() -> rpcnet::Result<()> {
    let limit = ServiceBuilder::new().load_shed().concurrency_limit(1);
    let accounts = AccountsClient::new(
        Server::builder().service(AccountsServer::new(AccountsService)).layer(limit).in_process()?,
    );

    let (_first, second) = tokio::join!(
        tokio::time::timeout(Duration::from_secs(1), accounts.audit()),
        accounts.deposit("ann".into(), 500),
    );
    let error = second.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
    accounts.deposit("ann".into(), 500).await?; // the audit was cancelled, so there is room again
    Ok(())
}

enum Role {
    Clerk,
    Guest,
}

/// Returns the name and the role that belong to the token of the call. In production, verify a signed token here.
fn authenticate(request: &ServerRequest) -> Option<(&'static str, Role)> {
    match request.context().metadata().get("authorization")? {
        "Bearer clerk-token" => Some(("ann", Role::Clerk)),
        "Bearer guest-token" => Some(("bob", Role::Guest)),
        _ => None,
    }
}

// ANCHOR: authorize
/// Allows clerks to call all methods, and guests to call those with `#[rpc(read)]`.
fn check_role(request: &mut ServerRequest) -> Result<(), Status> {
    let Some((name, role)) = authenticate(request) else {
        return Err(Status::new(Reason::Unauthenticated, Executed::No, "missing or invalid token"));
    };
    request.set_identity(Identity::new(name)); // request ids belong to this client
    let is_read = request.descriptor().is_some_and(|method| method.idempotency == Idempotency::Read);
    match role {
        Role::Guest if !is_read => {
            Err(Status::new(Reason::PermissionDenied, Executed::No, "guests can only read"))
        }
        Role::Guest | Role::Clerk => Ok(()),
    }
}
// ANCHOR_END: authorize

#[tokio::test]
async fn guests_can_only_read() -> rpcnet::Result<()> {
    let server = Server::builder().service(AccountsServer::new(AccountsService));
    let channel = server.layer(AuthorizeLayer::new(check_role)).in_process()?;

    let guest = AccountsClient::new(channel.clone().layer(BearerLayer::new("guest-token")?));
    assert_eq!(guest.balance("ann".into()).await?, 7);
    let error = guest.deposit("ann".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::PermissionDenied), Executed::No));

    let clerk = AccountsClient::new(channel.layer(BearerLayer::new("clerk-token")?));
    clerk.deposit("ann".into(), 500).await?;
    Ok(())
}

// ANCHOR: own
/// Adds the metadata `tenant` to every call of a client.
#[derive(Clone)]
struct TenantLayer(&'static str);

#[derive(Clone)]
struct TenantMiddleware<S> {
    inner: S,
    tenant: &'static str,
}

impl<S> Layer<S> for TenantLayer {
    type Service = TenantMiddleware<S>;

    fn layer(&self, inner: S) -> TenantMiddleware<S> {
        TenantMiddleware { inner, tenant: self.0 }
    }
}

impl<S> Service<ClientRequest> for TenantMiddleware<S>
where
    S: Service<ClientRequest, Response = Response>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: ClientRequest) -> S::Future {
        request.metadata_mut().insert("tenant", self.tenant).expect("a valid name and a short value");
        self.inner.call(request)
    }
}
// ANCHOR_END: own

#[rpc_trait]
trait Tenants {
    #[rpc(read)]
    async fn tenant(&self, ctx: Context) -> rpcnet::Result<Option<String>>;
}

struct TenantsService;

impl Tenants for TenantsService {
    async fn tenant(&self, ctx: Context) -> rpcnet::Result<Option<String>> {
        Ok(ctx.metadata().get("tenant").map(str::to_owned))
    }
}

#[tokio::test]
async fn a_custom_layer_adds_metadata() -> rpcnet::Result<()> {
    let tenants = TenantsClient::new(
        rpcnet::InProcessChannel::new(TenantsServer::new(TenantsService))?.layer(TenantLayer("acme")),
    );
    assert_eq!(tenants.tenant().await?.as_deref(), Some("acme"));
    let other = CallOptions::new().metadata(Metadata::new().with("colour", "red")?);
    assert_eq!(tenants.with(other).tenant().await?.as_deref(), Some("acme"));
    Ok(())
}

/// `RateLimit` is not `Clone`. The buffer outside of it is, so that all calls share one limit.
#[tokio::test(start_paused = true)]
async fn a_rate_limit_needs_a_buffer() -> rpcnet::Result<()> {
    // ANCHOR: rate
    let layers = ServiceBuilder::new().buffer(100).rate_limit(10, Duration::from_secs(1));
    // ANCHOR_END: rate
    let accounts = AccountsClient::new(
        rpcnet::InProcessChannel::new(AccountsServer::new(AccountsService))?.layer(layers),
    );
    let start = tokio::time::Instant::now();
    for _ in 0..25 {
        accounts.balance("ann".into()).await?;
    }
    assert_eq!(start.elapsed().as_secs(), 2);
    Ok(())
}
