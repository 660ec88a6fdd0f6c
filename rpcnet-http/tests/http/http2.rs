//! HTTP/2, with prior knowledge and with TLS.

use rpcnet::transport::tls::development::CertificateAuthority;
use rpcnet_http::HttpServer;

use crate::{
    clients::{Client, Version, call, encrypt, read, server_tls, tls_connector},
    files::{NEVER, SOON, start},
    test_server::connect,
};

#[tokio::test]
async fn tls_negotiates_the_version_and_passes_the_identity() {
    let authority = CertificateAuthority::new().unwrap();
    let (http, _) = &start(HttpServer::builder().tls(server_tls(&authority).build().unwrap())).await;

    for (offered, selected, version) in [
        (&["http/1.1", "h2"][..], Some("h2"), Version::Http2),
        (&["http/1.1"], Some("http/1.1"), Version::Http1),
        (&[], None, Version::Http1),
    ] {
        let certificate = authority.issue(["spiffe://prod/shop"]).unwrap();
        let connector = tls_connector(&authority.roots().to_vec().unwrap(), Some(certificate), offered);
        let stream = encrypt(connect(http).await, &connector).await;
        assert_eq!(stream.get_ref().1.alpn_protocol(), selected.map(str::as_bytes));

        Client::over(stream, version)
            .await
            .send(call("owner", &[], ""))
            .await
            .assert(200, "spiffe://prod/shop");
    }
}

#[tokio::test]
async fn the_authority_must_be_local_by_default() {
    let (http, _) = &start(HttpServer::builder()).await;
    let mut client = Client::connect(http, Version::Http2).await;
    client.send(call("owner", &[], "")).await.assert(200, "null");

    for headers in [&[][..], &["Host: localhost"]] {
        let mut request = call("owner", headers, "");
        *request.uri_mut() = "http://shop.example/api/Files/owner".parse().unwrap();
        client.send(request).await.assert(403, "only clients on this host");
    }
}

#[tokio::test]
async fn a_burst_on_one_connection_stays_within_the_limit_of_streams() {
    let (http, gate) = &start(HttpServer::builder().connections_max(1).http2_streams_max(10)).await;
    let mut client = Client::connect(http, Version::Http2).await;

    // The client then has the settings of the server.
    client.send(call("owner", &[], "")).await.assert(200, "null");

    let mut calls = Vec::new();
    for _ in 0..2000 {
        calls.push(client.start(call("lock", &[], "")).await);
    }
    gate.wait_for_calls(10).await;
    assert!(tokio::time::timeout(SOON, gate.wait_for_calls(1)).await.is_err(), "a further call runs");

    gate.open();
    for call in calls {
        read(call.await.unwrap()).await.assert(200, "null");
    }
}

#[tokio::test]
async fn a_process_that_is_not_ready_closes_the_connection_after_its_running_calls() {
    let (http, gate) = &start(HttpServer::builder().idle_timeout(NEVER)).await;
    let mut client = Client::connect(http, Version::Http2).await;
    let running = client.start(call("lock", &[], "")).await;
    gate.wait_for_calls(1).await;

    http.set_not_ready("no database");
    let response = client.send(call("owner", &[], "")).await;
    assert!(!response.assert(200, "null").head.contains("connection"));

    gate.open();
    read(running.await.unwrap()).await.assert(200, "null");
    client.connection.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_shutdown_waits_for_running_calls() {
    let (http, gate) = &start(HttpServer::builder()).await;
    let mut idle = Client::connect(http, Version::Http2).await;
    idle.send(call("owner", &[], "")).await.assert(200, "null");

    let mut client = Client::connect(http, Version::Http2).await;
    let running = client.start(call("lock", &[], "")).await;
    gate.wait_for_calls(1).await;

    tokio::join!(http.shutdown(NEVER), async {
        idle.connection.await.unwrap().unwrap();
        gate.open();
        read(running.await.unwrap()).await.assert(200, "null");
    });
}
