//! One idempotency key at several workers and gateways, under `/api`.

mod cluster;
mod permissions;
mod retry_age;

use std::time::Duration;

use rpcnet::Server;
use rpcnet_cluster::ClusterMembership;
use rpcnet_http::{HttpExt, HttpServer};
use serde_json::json;
use uuid::Uuid;

use self::cluster::{ANN, BankClient, KEY, KEY_COUNT, TestCluster, pay, post, wait_until, with_ann};
use crate::test_server::{ANY_PORT, TestServer, request};

const RETRY: &str = "Rpcnet-Retry-Age-Ms: 0";

#[tokio::test]
async fn a_key_is_paid_once_at_all_workers_and_gateways() {
    let mut cluster = TestCluster::default();
    let ports = [
        cluster.worker(HttpServer::builder(), Server::builder()).await.http,
        cluster.worker(HttpServer::builder(), Server::builder()).await.http,
        cluster.gateway(HttpServer::builder()).await,
        cluster.gateway(HttpServer::builder()).await,
    ];

    for key in 0..KEY_COUNT {
        let responses = futures_util::future::join_all(ports.iter().map(|port| pay(port, key, &[]))).await;
        for response in &responses {
            assert_eq!(response.assert(200, "").body, responses[0].body);
        }
    }
    assert_eq!(cluster.payments(), KEY_COUNT);
}

#[tokio::test]
async fn a_uuid_is_the_request_id_of_an_anonymous_client() {
    let mut cluster = TestCluster::default();
    let worker = cluster.worker(HttpServer::builder(), Server::builder()).await;
    let id = Uuid::new_v4();

    let receipt = BankClient::connect(worker.rpc).await.unwrap().pay(id, 5).await.unwrap();
    assert_eq!(pay(&worker.http, id, &[]).await.json()[0], receipt.0);
}

#[tokio::test]
async fn a_client_for_other_workers_does_not_route_keys() {
    let mut cluster = TestCluster::default();
    let first = cluster.worker(HttpServer::builder(), Server::builder()).await;
    let second = cluster.worker(HttpServer::builder(), Server::builder()).await;
    first.http.set_client(&first.client.select("role=search").unwrap());

    for key in 0..KEY_COUNT {
        let receipt = pay(&first.http, key, &[]).await.assert(200, "").json();
        assert_eq!(pay(&second.http, key, &[]).await.json(), receipt);
    }
}

#[tokio::test]
async fn a_marked_retry_gets_its_record_and_does_not_run_without_one() {
    let mut cluster = TestCluster::default();
    let ports = [
        cluster.worker(HttpServer::builder(), Server::builder()).await.http,
        cluster.worker(HttpServer::builder(), Server::builder()).await.http,
        cluster.gateway(HttpServer::builder()).await,
    ];
    let receipt = pay(&ports[0], "paid", &[]).await.assert(200, "").json();

    for port in &ports {
        for age in ["0", "60000", "18446744073709551615"] {
            let age = format!("Rpcnet-Retry-Age-Ms: {age}");
            assert_eq!(pay(port, "paid", &[&age]).await.assert(200, "").json(), receipt);
            pay(port, Uuid::new_v4(), &[&age])
                .await
                .assert(500, "DedupWindowExceeded")
                .assert(500, "executed: unknown");
        }
        for age in ["", "-1", "1.5", "soon"] {
            pay(port, "paid", &[&format!("Rpcnet-Retry-Age-Ms: {age}")])
                .await
                .assert(400, "Rpcnet-Retry-Age-Ms");
        }
    }
    assert_eq!(cluster.payments(), 1);
}

#[tokio::test]
async fn a_server_without_a_node_refuses_a_retry_of_another_server() {
    let cluster = TestCluster::default();
    let ports = [cluster.single_server().await, cluster.single_server().await];

    let receipt = pay(&ports[0], 1, &[]).await.assert(200, "").json();
    pay(&ports[1], 1, &[RETRY]).await.assert(500, "DedupWindowExceeded");
    assert_eq!(pay(&ports[0], 1, &[RETRY]).await.json(), receipt);
    assert_eq!(cluster.payments(), 1);
}

#[tokio::test]
async fn keys_are_paid_once_after_a_worker_has_joined() {
    let mut cluster = TestCluster::default();
    let first = cluster.worker(with_ann(), Server::builder()).await;
    let gateway = cluster.gateway(with_ann()).await;
    let mut receipts = Vec::new();
    for key in 0..KEY_COUNT {
        receipts.push(pay(&gateway, key, &[ANN]).await.assert(200, "").json());
    }

    let second = cluster.worker(with_ann(), Server::builder()).await;
    for (key, receipt) in receipts.iter().enumerate() {
        // The first repeat of a node has to find the record, and the next one goes straight to it.
        let headers: [&[&str]; 2] = [&[ANN], &[ANN, RETRY]];
        for port in [&first.http, &second.http] {
            for headers in [headers[key % 2], headers[1 - key % 2]] {
                assert_eq!(pay(port, key, headers).await.assert(200, "").json(), *receipt);
            }
        }
    }
    assert_eq!(cluster.payments(), KEY_COUNT);
}

#[tokio::test]
async fn keys_go_only_to_workers_with_the_method() {
    let mut cluster = TestCluster::default();
    let first = cluster.worker(with_ann(), Server::builder()).await;
    let second = cluster.worker(with_ann(), Server::builder()).await;

    // This worker announces no services, and cannot verify the token.
    let other =
        Server::builder().register("echo", |bytes| async move { Ok(bytes) }).bind(ANY_PORT).await.unwrap();
    let node = ClusterMembership::builder().seeds([first.node.local_addr()]).advertise(other.local_addr());
    let _node = node.join().await.unwrap();
    tokio::spawn(other.serve());
    wait_until(|| [&first, &second].iter().all(|worker| worker.client.registry().worker_count() == 3)).await;

    for key in 0..KEY_COUNT {
        let receipt = pay(&first.http, key, &[ANN]).await.assert(200, "").json();
        assert_eq!(pay(&second.http, key, &[ANN]).await.json(), receipt);
    }
}

#[tokio::test]
async fn a_reused_key_gets_422() {
    let mut cluster = TestCluster::default();
    let worker = cluster.worker(HttpServer::builder(), Server::builder()).await.http;
    post(&worker, "pay", &[KEY], r#"{"cents":5}"#).await.assert(200, "");

    for port in [&worker, &cluster.gateway(HttpServer::builder()).await] {
        post(port, "pay", &[KEY], r#"{"cents":6}"#)
            .await
            .assert(422, "RequestIdReused")
            .assert(422, "executed: no");
    }
    assert_eq!(cluster.payments(), 1);
}

#[tokio::test]
async fn a_worker_that_dies_during_a_call_causes_a_server_error_and_no_second_run() {
    for method in ["pay_slowly", "tip_slowly"] {
        let mut cluster = TestCluster::default();
        let workers = [
            cluster.worker(HttpServer::builder(), Server::builder()).await,
            cluster.worker(HttpServer::builder(), Server::builder()).await,
        ];
        let gateway = cluster.gateway(HttpServer::builder()).await;

        let kill = async {
            wait_until(|| cluster.payments() == 1).await;
            workers[cluster.last_worker()].handle.drain(Duration::ZERO).await;
        };
        let (response, ()) = tokio::join!(post(&gateway, method, &[KEY], "{}"), kill);

        assert!(response.status >= 500, "{response:?}");
        response.assert(response.status, "rpcnet-executed: unknown");
        assert_eq!(cluster.payments(), 1);
    }
}

#[tokio::test]
async fn an_error_that_was_not_executed_does_not_hide_an_earlier_attempt() {
    let mut cluster = TestCluster::default();
    let workers = [
        cluster.worker(HttpServer::builder(), Server::builder()).await,
        cluster.worker(HttpServer::builder(), Server::builder()).await,
    ];
    let gateway = cluster.gateway(HttpServer::builder()).await;

    let kill = async {
        wait_until(|| cluster.payments() == 1).await;
        workers[cluster.last_worker()].handle.drain(Duration::ZERO).await;
    };
    let (response, ()) = tokio::join!(post(&gateway, "open_account", &[], "{}"), kill);
    response.assert(500, "rpcnet-executed: unknown");
    assert_eq!(
        response.json(),
        json!({"code": "unknown", "reason": "MethodError", "executed": "unknown", "message": "the bank is closed"})
    );

    // No attempt of this call runs.
    post(&gateway, "open_account", &[], "{}")
        .await
        .assert(500, "the bank is closed")
        .assert(500, "rpcnet-executed: no");
}

#[tokio::test]
async fn a_plain_method_accepts_a_key_but_no_marked_retry() {
    let mut cluster = TestCluster::default();
    let ports = [
        cluster.worker(HttpServer::builder(), Server::builder()).await.http,
        cluster.gateway(HttpServer::builder()).await,
    ];

    for port in &ports {
        post(port, "tip", &[KEY], "{}").await.assert(200, "");
        post(port, "balance", &[KEY], "{}").await.assert(200, "");
        for headers in [&[KEY, RETRY][..], &[RETRY]] {
            post(port, "tip", headers, "{}")
                .await
                .assert(500, "OutcomeUnknown")
                .assert(500, "executed: unknown");
        }
    }
    assert_eq!(cluster.payments(), ports.len());

    for port in &ports {
        post(port, "balance", &[KEY, RETRY], "{}").await.assert(200, "2");
    }
}

#[tokio::test]
async fn a_stream_accepts_a_key() {
    let server = TestServer::start().await;
    let headers = [KEY, "Content-Type: application/json", "Accept: text/event-stream"];

    for port in [&server.http, &server.start_gateway(HttpServer::builder()).await] {
        request(port, "POST /api/Shop/orders", &headers, br#"{"fail":false}"#)
            .await
            .assert(200, "event: end");
    }
}

#[tokio::test]
async fn a_server_whose_node_is_no_worker_runs_its_keyed_calls() {
    let cluster = TestCluster::default();
    let port = cluster.single_server().await;
    let _node = ClusterMembership::builder().http(&port).join().await.unwrap();

    pay(&port, 1, &[]).await.assert(200, "");
}
