//! The example code of the chapter on the HTTP port.

use std::{collections::HashMap, fmt::Display, sync::Arc};

use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use rpcnet::Identity;
use rpcnet_app::prelude::*;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use crate::overview::{quiet_settings, run_and_connect};

#[rpc_trait]
trait Accounts {
    #[rpc(read)]
    async fn name(&self, ctx: Context) -> rpcnet::Result<Option<String>>;
}

struct AccountsService;

impl Accounts for AccountsService {
    async fn name(&self, ctx: Context) -> rpcnet::Result<Option<String>> {
        Ok(ctx.identity().map(ToString::to_string))
    }
}

// ANCHOR: tokens
fn with_tokens(settings: AppBuilder, shop_token: String, prometheus_token: String) -> AppBuilder {
    settings.with_http(move |http| {
        http.bearer_tokens([("shop", shop_token.as_str())])?.monitoring_token(&prometheus_token)
    })
}
// ANCHOR_END: tokens

// ANCHOR: origins
fn with_origins(settings: AppBuilder) -> AppBuilder {
    settings.with_http(|http| http.allow_origins(["https://shop.example", "http://localhost:5173"]))
}
// ANCHOR_END: origins

// ANCHOR: mount
/// The user of each session id.
type Sessions = Arc<HashMap<String, String>>;

async fn authenticate(
    State(sessions): State<Sessions>,
    mut request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    let id = request.headers().get("session-id").and_then(|id| id.to_str().ok());
    let user = id.and_then(|id| sessions.get(id)).ok_or(StatusCode::UNAUTHORIZED)?;

    request.extensions_mut().insert(Identity::new(format!("users/{user}")));
    Ok(next.run(request).await)
}

fn with_web_site(app: App, listener: TcpListener, sessions: Sessions) -> App {
    let router = Router::new()
        .nest_service("/rpc", app.http().service().authenticated())
        .layer(from_fn_with_state(sessions, authenticate));

    app.serve(|stop| axum::serve(listener, router).with_graceful_shutdown(stop))
}
// ANCHOR_END: mount

/// Sends a request with an empty JSON object, and returns the whole response.
async fn send(address: impl Display, request: &str, headers: &str) -> rpcnet::Result<String> {
    let fixed = "Host: localhost\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 2";
    let mut stream = TcpStream::connect(address.to_string()).await?;
    stream.write_all(format!("{request} HTTP/1.1\r\n{fixed}\r\n{headers}\r\n\r\n{{}}").as_bytes()).await?;

    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test]
async fn each_token_allows_only_its_task() -> rpcnet::Result<()> {
    let app =
        with_origins(with_tokens(crate::jobs::deployed_settings(), "s".into(), "p".into())).bind().await?;
    let address = app.http().local_addr().to_string();
    run_and_connect(app.service(AccountsServer::new(AccountsService))).await?;

    for (request, token, status) in [
        ("POST /api/Accounts/name", "s", 200),
        ("POST /api/Accounts/name", "p", 403),
        ("POST /api/Accounts/name", "wrong", 401),
        ("GET /metrics", "s", 403),
        ("GET /metrics", "p", 200),
    ] {
        let headers = format!("Authorization: Bearer {token}\r\nOrigin: https://shop.example");
        let response = send(&address, request, &headers).await?;

        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}, {token}: {response}");
        assert!(response.contains("access-control-allow-origin: https://shop.example"), "{response}");
    }
    Ok(())
}

#[tokio::test]
async fn the_handler_sees_the_user_of_the_session() -> rpcnet::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let sessions = Arc::new(HashMap::from([("17".to_owned(), "ada".to_owned())]));

    let app = quiet_settings().bind().await?.service(AccountsServer::new(AccountsService));
    run_and_connect(with_web_site(app, listener, sessions)).await?;

    let known = send(address, "POST /rpc/api/Accounts/name", "Session-Id: 17").await?;
    assert!(known.ends_with("\"users/ada\""), "{known}");

    let unknown = send(address, "POST /rpc/api/Accounts/name", "Session-Id: 18").await?;
    assert!(unknown.starts_with("HTTP/1.1 401"), "{unknown}");
    Ok(())
}
