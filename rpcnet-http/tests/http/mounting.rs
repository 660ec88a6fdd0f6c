//! The paths inside an existing axum application.

use std::{error::Error, net::SocketAddr};

use axum::{Router, body::Body, extract::ConnectInfo, routing::get};
use futures_util::StreamExt;
use rpcnet::{Server, transport::tls::development::CertificateAuthority};
use rpcnet_http::{HttpExt, HttpServer};
use tokio::net::{TcpListener, TcpStream};
use tower::Service;

use crate::{
    clients::{Client, JSON, Version, call, read, request, server_tls},
    files::{self, NEVER},
    test_server::{ANY_PORT, with_tokens},
};

const TOKEN: &str = "Authorization: Bearer a";

async fn serve(app: Router, reports_addresses: bool) -> SocketAddr {
    let listener = TcpListener::bind(ANY_PORT).await.unwrap();
    let address = listener.local_addr().unwrap();

    if reports_addresses {
        tokio::spawn(
            axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).into_future(),
        );
    } else {
        tokio::spawn(axum::serve(listener, app).into_future());
    }
    address
}

async fn connect(address: SocketAddr) -> Client {
    Client::over(TcpStream::connect(address).await.unwrap(), Version::Http1).await
}

#[tokio::test]
async fn serves_all_paths_under_any_prefix() {
    let http = with_tokens().allow_monitoring(["ann"]).unwrap().body_bytes_max(100).build().await.unwrap();
    files::serve(&http).await;

    for (pattern, prefix) in [("/rpc", "/rpc"), ("/api", "/api"), ("/tenants/{tenant}/rpc", "/tenants/7/rpc")]
    {
        let app = Router::new().route("/", get("home")).nest_service(pattern, http.service());
        let mut client = connect(serve(app, false).await).await;
        client.send(request("GET /", &[], "")).await.assert(200, "home");

        for (method, path, status, text) in [
            ("POST", "/api/Files/owner", 200, "ann"),
            ("POST", "/api/Files/missing", 404, "UnknownMethod"),
            ("POST", "/Files/owner", 404, "insert /api before /Files/owner"),
            ("GET", "/readyz", 200, "ok"),
            ("GET", "/metrics", 200, "rpc_ready"),
            ("GET", "/", 200, "EventSource"),
            ("GET", "", 200, "EventSource"),
        ] {
            client
                .send(request(&format!("{method} {prefix}{path}"), &[TOKEN, JSON], ""))
                .await
                .assert(status, text);
        }

        let upload = format!("POST {prefix}/api/Files/upload");
        client.send(request(&upload, &[JSON], "")).await.assert(401, "Bearer");
        client.send(request(&upload, &[TOKEN, JSON], vec![b' '; 101])).await.assert(413, "body_bytes_max");

        let events =
            client.start(request(&format!("GET {prefix}/events"), &[TOKEN], "")).await.await.unwrap();
        let first = Body::new(events.into_body()).into_data_stream().next().await.unwrap().unwrap();
        assert!(first.starts_with(b"data: {"));
    }
}

#[tokio::test]
async fn the_application_keeps_its_own_routes_and_fallback() {
    let http = HttpServer::builder().allow_anonymous().build().await.unwrap();
    files::serve(&http).await;
    let own =
        Router::new().route("/Files/owner", axum::routing::post("own")).route("/openapi.json", get("own"));

    let around = own.clone().fallback_service(http.service());
    let beside = own.nest_service("/rpc", http.service()).fallback("own fallback");
    for (app, status, text) in [(around, 404, "POST /api/Files/upload"), (beside, 200, "own fallback")] {
        let mut client = connect(serve(app, false).await).await;
        for line in ["POST /Files/owner", "GET /openapi.json"] {
            assert_eq!(client.send(request(line, &[JSON], "")).await.body, "own");
        }
        client.send(request("POST /Files/upload", &[JSON], "")).await.assert(status, text);
    }
}

#[tokio::test]
async fn accepts_by_default_only_clients_that_are_known_to_be_local() {
    let http = HttpServer::builder().build().await.unwrap();
    files::serve(&http).await;
    let app = Router::new().fallback_service(http.service());

    let mut local = connect(serve(app.clone(), true).await).await;
    local.send(call("owner", &[], "")).await.assert(200, "null");

    let mut unknown = connect(serve(app, false).await).await;
    unknown.send(call("owner", &[], "")).await.assert(403, "into_make_service_with_connect_info");
    unknown.send(request("GET /livez", &[], "")).await.assert(200, "ok");

    let mut remote = call("owner", &[], "");
    remote.extensions_mut().insert(ConnectInfo(SocketAddr::from(([192, 0, 2, 1], 1))));
    assert_eq!(http.service().call(remote).await.unwrap().status(), 403);
}

#[tokio::test]
async fn a_shutdown_waits_for_running_calls_ends_the_page_and_rejects_new_calls() {
    let http = HttpServer::builder().allow_anonymous().build().await.unwrap();
    let gate = files::serve(&http).await;
    let address = serve(Router::new().fallback_service(http.service()), false).await;

    let mut page = connect(address).await;
    let events = page.start(request("GET /events", &[], "")).await.await.unwrap();
    let mut client = connect(address).await;
    let running = client.start(call("lock", &[], "")).await;
    gate.wait_for_calls(1).await;

    let shutdown = tokio::spawn(async move { http.shutdown(NEVER).await });
    read(events).await;
    page.send(call("owner", &[], "")).await.assert(503, "rpcnet-executed: no");
    assert!(!shutdown.is_finished());

    gate.open();
    read(running.await.unwrap()).await.assert(200, "null");
    shutdown.await.unwrap();
}

#[tokio::test]
async fn tls_needs_a_port() {
    let tls = server_tls(&CertificateAuthority::new().unwrap()).build().unwrap();
    let error = HttpServer::builder().tls(tls).build().await.unwrap_err();
    assert!(error.to_string().contains("call `bind`"), "{error}");
}

#[tokio::test]
async fn the_example_of_the_book_serves_a_listed_origin() -> Result<(), Box<dyn Error>> {
    let (rpc_address, shop_token) = (ANY_PORT, "a");
    // ANCHOR: origins
    let settings = HttpServer::builder()
        .bearer_tokens([("shop", shop_token)])?
        .allow_origins(["https://shop.example", "http://localhost:5173"])?;
    // ANCHOR_END: origins

    // ANCHOR: mount
    let http = settings.build().await?; // instead of `bind`
    let server = Server::builder().http(&http).bind(rpc_address).await?;
    tokio::spawn(server.serve());

    let app = axum::Router::new().nest_service("/rpc", http.service());
    // ANCHOR_END: mount

    let mut client = connect(serve(app, false).await).await;
    let response =
        client.send(request("GET /rpc/api/openapi.json", &[TOKEN, "Origin: https://shop.example"], "")).await;
    response.assert(200, "access-control-allow-origin: https://shop.example");
    Ok(())
}
