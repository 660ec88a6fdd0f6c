//! Requests of scripts from other origins.

use rpcnet_http::HttpServer;

use crate::{
    clients::JSON,
    files::start,
    test_server::{request, with_tokens},
};

const SHOP: &str = "Origin: https://shop.example";
const ALLOWED: &str = "access-control-allow-origin: https://shop.example";
const PREFLIGHT: &str = "Access-Control-Request-Method: POST";
const TOKEN: &str = "Authorization: Bearer a";

#[tokio::test]
async fn a_preflight_needs_no_token() {
    let (http, _) = &start(with_tokens().allow_origins(["https://shop.example"]).unwrap()).await;
    let headers = [SHOP, PREFLIGHT, "Access-Control-Request-Headers: authorization,idempotency-key,tenant"];

    for line in ["OPTIONS /api/Files/owner", "OPTIONS /Files/owner"] {
        let response = request(http, line, &headers, b"").await;
        response.assert(200, ALLOWED).assert(200, "allow-headers: authorization,idempotency-key,tenant");
        response.assert(200, "allow-methods: GET,POST").assert(200, "vary: origin");
    }
}

#[tokio::test]
async fn scripts_can_read_responses_and_rejections() {
    let (http, _) =
        &start(with_tokens().body_bytes_max(10).allow_origins(["https://shop.example"]).unwrap()).await;

    for (line, header, body, status) in [
        ("POST /api/Files/owner", TOKEN, "", 200),
        ("POST /api/Files/owner", "Authorization: Bearer expired", "", 401),
        ("POST /api/Files/owner/more", TOKEN, "", 404),
        ("POST /api/Files/upload", TOKEN, r#"{"text":"abc"}"#, 413),
    ] {
        let response = request(http, line, &[SHOP, JSON, header], body.as_bytes()).await;
        response
            .assert(status, ALLOWED)
            .assert(status, "expose-headers: rpcnet-executed,rpcnet-resume,retry-after");
    }
}

#[tokio::test]
async fn allows_only_listed_origins() {
    for http in
        [HttpServer::builder(), HttpServer::builder().allow_origins(["https://shop.example:8443"]).unwrap()]
    {
        let (http, _) = &start(http).await;

        for line in ["OPTIONS /api/Files/owner", "GET /metrics"] {
            let response = request(http, line, &[SHOP, PREFLIGHT], b"").await;
            assert!(!response.head.contains("allow-origin"), "{response:?}");
        }
    }
}

#[tokio::test]
async fn compares_origins_as_browsers_send_them() {
    let origins = ["HTTPS://Shop.Example:443", "http://[::1]:5173", "capacitor://localhost"];
    let (http, _) = &start(HttpServer::builder().allow_origins(origins).unwrap()).await;

    for origin in ["https://shop.example", origins[1], origins[2]] {
        let response = request(http, "GET /livez", &[&format!("Origin: {origin}")], b"").await;
        response.assert(200, &format!("allow-origin: {origin}"));
    }
}

#[test]
fn an_invalid_origin_gets_advice() {
    for (origin, advice) in [
        ("https://shop.example/", "use `https://shop.example`"),
        ("http://ann@localhost:5173/app?x", "use `http://localhost:5173`"),
        ("http://localhost:99999", "up to 65535"),
        ("localhost:5173", "`scheme://host:port`"),
        ("null", "`scheme://host`"),
        ("", "`scheme://host`"),
        ("https://bücher.example", "in ASCII"),
        ("*", "list each origin"),
        ("https://*.shop.example", "list each origin"),
    ] {
        let error = HttpServer::builder().allow_origins([origin]).unwrap_err().to_string();
        assert!(error.contains(advice) && error.contains(origin), "{error}");
    }
}
