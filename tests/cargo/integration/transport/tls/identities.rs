//! Client identities and access rules.

use std::sync::Arc;

use rpcnet::{
    Channel, Executed, Reason, ServerBuilder,
    transport::{Transport, quic::Quic},
};

use super::*;
use crate::test_server::deployed_server;

const BILLING_IDENTITY: &str = "spiffe://prod/billing";
const OPERATOR_IDENTITY: &str = "spiffe://prod/ops/ann";
const HOST_IDENTITY: &str = "build-7.internal";

fn with_access_rules(server: ServerBuilder) -> ServerBuilder {
    server
        .allow("Door/*", ["spiffe://prod/*", "*.internal"])
        .allow("Door/enter", [BILLING_IDENTITY])
        .allow("Door/lock", ["spiffe://prod/ops/*", BILLING_IDENTITY])
}

/// Returns the result of each method.
async fn call_each_method(client: &DoorClient) -> [Result<String, (Reason, Executed)>; 3] {
    let why = |error: CallError| {
        let status = error.status().expect("unexpected application error");
        (status.reason(), status.executed())
    };
    [
        client.knock().await.map_err(why),
        client.enter(7).await.map_err(why),
        client.lock(Uuid::new_v4()).await.map_err(why),
    ]
}

#[tokio::test(start_paused = true)]
async fn applies_access_rules_to_each_identity() {
    let fixture = TlsTestNetwork::new();
    let server = fixture.tls_builder(1, &[SERVER_NAME]).allow_anonymous();
    let (addr, _serving) = fixture.start_server_with(server, with_access_rules).await;
    let (denied, unknown) =
        (Err((Reason::PermissionDenied, Executed::No)), Err((Reason::Unauthenticated, Executed::No)));
    let yes = |name: &str| Ok(name.to_owned());
    let anonymous = fixture.tls_builder_with(9, None).roots(fixture.authority.roots());
    let table = [
        (
            fixture.tls_builder(2, &[BILLING_IDENTITY]),
            [yes(BILLING_IDENTITY), yes(BILLING_IDENTITY), yes(BILLING_IDENTITY)],
        ),
        (
            fixture.tls_builder(3, &[OPERATOR_IDENTITY]),
            [yes(OPERATOR_IDENTITY), denied.clone(), yes(OPERATOR_IDENTITY)],
        ),
        // The URI takes precedence over the host name.
        (
            fixture.tls_builder(4, &[HOST_IDENTITY, OPERATOR_IDENTITY]),
            [yes(OPERATOR_IDENTITY), denied.clone(), yes(OPERATOR_IDENTITY)],
        ),
        (fixture.tls_builder(5, &[HOST_IDENTITY]), [yes(HOST_IDENTITY), denied.clone(), denied.clone()]),
        (
            fixture.tls_builder(6, &["*.internal", "b.internal"]),
            [yes("b.internal"), denied.clone(), denied.clone()],
        ),
        (
            fixture.tls_builder(7, &["spiffe://test/billing"]),
            [denied.clone(), denied.clone(), denied.clone()],
        ),
        // A valid certificate that contains only an IP address has no identity.
        (fixture.tls_builder(8, &["10.0.0.8"]), [unknown.clone(), unknown.clone(), unknown.clone()]),
        (anonymous, [unknown.clone(), unknown.clone(), unknown]),
    ];
    for (number, (tls, expected)) in table.into_iter().enumerate() {
        let client = connect(addr, tls).await.unwrap();
        assert_eq!(call_each_method(&client).await, expected, "caller {number}");
    }
}

#[tokio::test(start_paused = true)]
async fn allows_all_methods_without_access_rules() {
    let fixture = TlsTestNetwork::new();
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME])).await;
    let client = connect(addr, fixture.tls_builder(2, &["spiffe://test/x"])).await.unwrap();
    assert!(call_each_method(&client).await.iter().all(|answer| answer.as_deref() == Ok("spiffe://test/x")));
}

#[tokio::test(start_paused = true)]
async fn denies_a_call_before_decoding_its_arguments() {
    let fixture = TlsTestNetwork::new();
    let (addr, _serving) =
        fixture.start_server_with(fixture.tls_builder(1, &[SERVER_NAME]), with_access_rules).await;
    let tls = fixture.tls_builder(3, &[OPERATOR_IDENTITY]).build().unwrap();
    let channel = Channel::builder(addr).transport(tls).connect().await.unwrap();
    let garbage = |method: &'static str| {
        let call = channel.call(method, vec![0xff; 64]);
        async {
            call.await
                .expect_err("invalid arguments accepted")
                .status()
                .expect("unexpected application error")
                .reason()
        }
    };
    assert_eq!(garbage("Door/enter").await, Reason::PermissionDenied);
    assert_eq!(garbage("Door/lock").await, Reason::UndecodableArguments);
}

#[tokio::test(start_paused = true)]
async fn does_not_replay_a_response_to_an_unauthorized_client() {
    let fixture = TlsTestNetwork::new();
    let (addr, _serving) =
        fixture.start_server_with(fixture.tls_builder(1, &[SERVER_NAME]), with_access_rules).await;
    let id = Uuid::from_u128(7);
    let operator = connect(addr, fixture.tls_builder(2, &[OPERATOR_IDENTITY])).await.unwrap();
    assert_eq!(operator.lock(id).await.unwrap(), OPERATOR_IDENTITY);
    assert_eq!(operator.lock(id).await.unwrap(), OPERATOR_IDENTITY);
    let host = connect(addr, fixture.tls_builder(3, &[HOST_IDENTITY])).await.unwrap();
    let error = host.lock(id).await.expect_err("the call was allowed");
    assert_eq!(error.status().map(rpcnet::Status::reason), Some(Reason::PermissionDenied));
    assert!(error.to_string().contains("build-7.internal may not call Door/lock"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn rejects_an_access_rule_for_an_unknown_method() {
    let server = || deployed_server().service(DoorServer::new(DoorHandler));
    let network = MemoryNetwork::new(1);
    let bind = async |server: ServerBuilder| {
        let bound = server.transport(network.host([10, 0, 0, 1])).bind("10.0.0.1:0").await;
        bound.map(drop).expect_err("the rule was accepted").to_string()
    };
    let methods = "the server has Door/enter, Door/knock, Door/lock";
    assert_eq!(
        bind(server().allow("Door/open", ["*"])).await,
        format!("invalid access rule: no method matches `Door/open`; {methods}")
    );
    assert_eq!(
        bind(server().allow("Dor/*", ["*"])).await,
        format!("invalid access rule: no method matches `Dor/*`; {methods}")
    );
    let error = bind(server().allow("Door/lock", ["spiffe://*"])).await;
    assert!(
        error
            .starts_with("invalid access rule for `Door/lock`: `spiffe://*` is not a valid identity pattern"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn separates_request_ids_by_client_identity() {
    let fixture = TlsTestNetwork::new();
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME])).await;
    let operator = connect(addr, fixture.tls_builder(2, &[OPERATOR_IDENTITY])).await.unwrap();
    let other = connect(addr, fixture.tls_builder(3, &[BILLING_IDENTITY])).await.unwrap();
    let id = Uuid::from_u128(7);
    assert_eq!(operator.lock(id).await.unwrap(), OPERATOR_IDENTITY);
    let since = tokio::time::Instant::now().into_std();
    let as_a_repeat = other.with(CallOptions::new().first_sent_at(since));
    assert_eq!(
        as_a_repeat.lock(id).await.unwrap(),
        BILLING_IDENTITY,
        "the response of another client was replayed"
    );
    assert_eq!(other.lock(id).await.unwrap(), BILLING_IDENTITY);
    assert_eq!(operator.lock(id).await.unwrap(), OPERATOR_IDENTITY, "the stored response has changed");
}

#[tokio::test(start_paused = true)]
async fn limits_cache_entries_per_client_identity() {
    let fixture = TlsTestNetwork::new();
    let mut limits = rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300));
    (limits.entries_max, limits.caller_percent) = (8, 50);
    let (addr, _serving) = fixture
        .start_server_with(fixture.tls_builder(1, &[SERVER_NAME]), |server| server.cache_limits(limits))
        .await;
    let flood = connect(addr, fixture.tls_builder(2, &[OPERATOR_IDENTITY])).await.unwrap();
    for id in 1..=4 {
        flood.lock(Uuid::from_u128(id)).await.unwrap();
    }
    for id in 5..20 {
        let error = flood.lock(Uuid::from_u128(id)).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
        assert!(error.to_string().contains("caller_percent"), "{error}");
    }
    let other = connect(addr, fixture.tls_builder(3, &[BILLING_IDENTITY])).await.unwrap();
    for id in 1..=4 {
        assert_eq!(other.lock(Uuid::from_u128(id)).await.unwrap(), BILLING_IDENTITY);
    }
    assert_eq!(
        flood.lock(Uuid::from_u128(1)).await.unwrap(),
        OPERATOR_IDENTITY,
        "the stored response was not replayed"
    );
}

#[rpc_trait]
trait Payments {
    async fn pay(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
}

struct PaymentsHandler;

impl Payments for PaymentsHandler {
    async fn pay(&self, _request_id: Uuid, cents: u64) -> rpcnet::Result<u64> {
        Ok(cents)
    }
}

#[tokio::test]
async fn separates_request_ids_by_the_subject_of_certificates_without_an_identity() {
    let authority = CertificateAuthority::new().unwrap();
    for uses_quic in [false, true] {
        let transport = |name| -> Arc<dyn Transport> {
            let own = authority.issue([name]).unwrap();
            let tls =
                Tls::builder().certificate(own.chain, own.key).roots(authority.roots()).build().unwrap();
            if uses_quic { Arc::new(Quic::new(tls)) } else { Arc::new(tls) }
        };
        let server =
            deployed_server().service(PaymentsServer::new(PaymentsHandler)).transport(transport("127.0.0.1"));
        let server = server.bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr();
        tokio::spawn(server.serve());
        let pay = async |name, cents| {
            let channel = Channel::builder(address.clone()).transport(transport(name)).connect_lazy();
            PaymentsClient::new(channel).pay(Uuid::from_u128(7), cents).await.map_err(|error| error.reason())
        };
        assert_eq!((pay("127.0.0.2", 1).await, pay("127.0.0.3", 2).await), (Ok(1), Ok(2)));
        assert_eq!(pay("127.0.0.2", 3).await, Err(Some(Reason::RequestIdReused)), "a renewed certificate");
    }
}
