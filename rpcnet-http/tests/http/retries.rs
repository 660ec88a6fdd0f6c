//! Retries of keyed calls whose bodies are written differently.

use rpcnet_http::HttpServer;

use crate::test_server::{TestServer, call};

#[tokio::test]
async fn a_body_with_equal_arguments_is_a_retry() {
    let server = TestServer::start().await;
    for http in [&server.http, &server.start_gateway(HttpServer::builder()).await] {
        let key = format!("Idempotency-Key: {}", uuid::Uuid::new_v4());
        let pay = async |body| call(http, "pay", &[&key], body).await;

        let receipt = pay(r#"{"cents":5}"#).await.assert(200, "").json();
        for body in [r#"{"cents":"5"}"#, "{\n  \"cents\": 5\n}\n", "[5]"] {
            assert_eq!(pay(body).await.assert(200, "").json(), receipt, "{body}");
        }
        pay(r#"{"cents":6}"#).await.assert(422, "the first one may have run");
    }
}
