//! The order in which a server checks a call. It is a security rule: a client without access must get no signature of a method, no
//! place in the queue, and no recorded response.
//!
//! Each test sends a call with several faults, and removes the one that the server reports until none is left.

use std::{future::pending, time::Duration};

use bytes::Bytes;
use uuid::Uuid;

use crate::{
    CallInvoker, CallOptions, Codec, Executed, Metadata, Reason, Server, ServerHandle, Status,
    base::{Handover, HandoverNote, HandoverStep},
    call::{AttemptTerms, HttpCaller, KeyRoute, Request},
    layer::{AuthorizeLayer, ServerRequest},
    rpc_trait,
    server::{call::gateways::OtherWorkers, routing::access::AnonymousCalls},
    transport::{Identity, Peer, memory::MemoryNetwork},
};

#[rpc_trait(crate = crate)]
trait Payments {
    async fn balance(&self, cents: u32) -> crate::Result<u32> {
        Ok(cents)
    }

    async fn charge(&self, request_id: Uuid, cents: u32) -> crate::Result<u32> {
        Ok(cents + u32::from(request_id.is_nil()))
    }

    #[rpc(read)]
    async fn export(&self, cents: u32) -> crate::Result<u32> {
        pending::<()>().await;
        Ok(cents)
    }
}

impl Payments for () {}

/// A reason for which the server rejects a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The client names another caller, or sends a lookup, and the server does not trust it.
    UntrustedSender,
    /// No access rule allows the caller.
    DeniedCaller,
    /// A layer rejects the call.
    NoToken,
    /// The client's version of the method has a stream.
    OtherVersion,
    /// The call has a request id, and the method is not keyed.
    NeedlessRequestId,
    /// The only slot is taken, and no call can wait.
    FullQueue,
    /// A layer of `layer_once` rejects the call.
    NoQuota,
    /// The request id has a record with other arguments.
    ReusedRequestId,
    InvalidArguments,
}

use Fault::*;

impl Fault {
    fn of(status: &Status) -> Self {
        match (status.reason(), status.code()) {
            (Reason::PermissionDenied, crate::Code::FailedPrecondition) => UntrustedSender,
            (Reason::PermissionDenied, _) => DeniedCaller,
            (Reason::Unauthenticated, _) => NoToken,
            (Reason::IncompatibleMethod, _) => OtherVersion,
            (Reason::RequestIdReused, _) if status.message().contains("not keyed") => NeedlessRequestId,
            (Reason::RequestIdReused, _) => ReusedRequestId,
            (Reason::Overloaded, _) => FullQueue,
            (Reason::QuotaExceeded, _) => NoQuota,
            (Reason::UndecodableArguments, _) => InvalidArguments,
            _ => panic!("unexpected error: {status}"),
        }
    }
}

/// The faults that a call of any kind can have.
const COMMON_FAULTS: [Fault; 7] =
    [UntrustedSender, DeniedCaller, NoToken, OtherVersion, FullQueue, NoQuota, InvalidArguments];

const REQUEST_ID: Uuid = Uuid::from_u128(42);

const QUERY: HandoverStep = HandoverStep::Query { target: 7, is_note_optional: false };

/// A call, apart from its faults.
#[derive(Clone, Copy)]
struct Call {
    method: &'static str,
    request_id: Option<Uuid>,
    step: Option<HandoverStep>,
    sender: Sender,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sender {
    /// A gateway in the process of the server, on behalf of the caller.
    Gateway,
    /// The same gateway with a connection.
    RemoteGateway,
    /// A client without an identity, whose token names the caller.
    TokenHolder,
    /// Another worker, which looks for the record of its HTTP client.
    Worker,
}

const BALANCE: Call =
    Call { method: "Payments/balance", request_id: None, step: None, sender: Sender::Gateway };
const CHARGE: Call = Call { method: "Payments/charge", request_id: Some(REQUEST_ID), ..BALANCE };

struct TestServer(ServerHandle);

impl TestServer {
    async fn start() -> Self {
        let require = |name: &'static str, reason: Reason| {
            AuthorizeLayer::new(move |request: &mut ServerRequest| {
                match request.context().metadata().get(name) {
                    Some(_) => Ok(()),
                    None => Err(Status::new(reason, Executed::No, name)),
                }
            })
        };

        let identify = AuthorizeLayer::new(|request: &mut ServerRequest| {
            if let Some(name) = request.context().metadata().get("name").map(Identity::new) {
                request.set_identity(name);
            }
            Ok(())
        });

        let server = Server::builder()
            .transport(MemoryNetwork::new(1).host([10, 0, 0, 1]))
            .service(PaymentsServer::new(()))
            .allow("*", ["shop"])
            .allow_on_behalf(["gateway"])
            .layer(require("token", Reason::Unauthenticated))
            .layer(identify)
            .layer_once(require("quota", Reason::QuotaExceeded))
            .slots("database", 1, ["Payments/*"])
            .queued_calls_max(0)
            .bind("10.0.0.1:80")
            .await
            .unwrap();

        let certificates = vec!["worker".parse().unwrap(), "stranger".parse().unwrap()];
        let workers =
            OtherWorkers::new(certificates, |sender, _| Box::pin(async move { sender.as_str() == "worker" }));
        server.worker_settings().other_workers = Some(workers);
        server.worker_settings().anonymous_calls = AnonymousCalls::RejectedAfterLayers;

        let handle = server.handle();
        tokio::spawn(server.serve());
        settle().await;
        Self(handle)
    }

    /// Sends a call with these faults, while another one holds the slot if `FullQueue` is one of them.
    async fn send(&self, call: Call, faults: &[Fault]) -> Result<Bytes, Status> {
        let export = Call { method: "Payments/export", ..BALANCE };
        let holder =
            faults.contains(&FullQueue).then(|| tokio::spawn(invoke(self.0.clone(), export, vec![])));
        settle().await;

        let result = invoke(self.0.clone(), call, faults.to_vec()).await;

        if let Some(holder) = holder {
            holder.abort();
        }
        settle().await;
        result
    }

    /// Returns the faults in the order in which the server reports them, and the result of the call with those that it ignores.
    async fn reported_faults(&self, call: Call, faults: &[Fault]) -> (Vec<Fault>, Result<Bytes, Status>) {
        let mut remaining = faults.to_vec();
        let mut reported = Vec::new();

        loop {
            let fault = match self.send(call, &remaining).await {
                Err(status) if HandoverNote::of(&status).is_none() => Fault::of(&status),
                result => return (reported, result),
            };

            assert!(remaining.contains(&fault), "the call has only {remaining:?}, and not {fault:?}");
            remaining.retain(|other| *other != fault);
            reported.push(fault);
        }
    }
}

async fn invoke(server: ServerHandle, call: Call, faults: Vec<Fault>) -> Result<Bytes, Status> {
    let has = |fault| faults.contains(&fault);

    let mut metadata = Metadata::new();
    for (name, fault) in [("token", NoToken), ("quota", NoQuota)] {
        if !has(fault) {
            metadata = metadata.with(name, "1").unwrap();
        }
    }

    let caller = Identity::new(if has(DeniedCaller) { "guest" } else { "shop" });
    if call.sender == Sender::TokenHolder {
        metadata = metadata.with("name", caller.as_str()).unwrap();
    }

    let options = CallOptions::new().metadata(metadata);
    let (sender, options) = match call.sender {
        Sender::Gateway | Sender::RemoteGateway => (Some("gateway"), options.on_behalf_of(&caller)),
        Sender::TokenHolder => (None, options),
        Sender::Worker => {
            let client = HttpCaller { identity: Some(caller), route: KeyRoute::Worker };
            (Some("worker"), client.add_to(options).unwrap())
        }
    };
    let sender = sender.map(|name| Identity::new(if has(UntrustedSender) { "stranger" } else { name }));

    let arguments = match (has(InvalidArguments), has(ReusedRequestId)) {
        (true, _) => r#"{"cents":"five"}"#,
        (false, true) => r#"{"cents":6}"#,
        (false, false) => r#"{"cents":5}"#,
    };
    let mut request = Request::untyped(call.method, json(arguments), options);
    request.streaming = has(OtherVersion);
    request.request_id = if has(NeedlessRequestId) { Some(REQUEST_ID) } else { call.request_id };

    let peer = Peer::Process { pid: None, uid: None };
    let response = match (call.sender, call.step) {
        (_, Some(step)) => {
            let terms = AttemptTerms::from(Handover { turn: 1, step });
            let reply = server.channel_for(peer, sender).unwrap().invoke_attempt(request, terms).await;
            Ok(reply.map_err(|failure| failure.status)?.response)
        }
        (Sender::RemoteGateway, None) => server.channel_for(peer, sender).unwrap().invoke(request).await,
        (_, None) => server.invoke_for(peer, sender, request).await,
    };
    Ok(response?.payload)
}

fn json(text: &str) -> Bytes {
    [Codec::JSON_PREFIX, text.as_bytes()].concat().into()
}

async fn settle() {
    tokio::time::sleep(Duration::from_millis(1)).await;
}

fn note(result: Result<Bytes, Status>) -> HandoverNote {
    HandoverNote::of(&result.unwrap_err()).unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn a_plain_call_passes_access_rules_layers_version_and_admission_before_it_is_decoded() {
    let server = TestServer::start().await;

    let order = [
        UntrustedSender,
        DeniedCaller,
        NoToken,
        OtherVersion,
        NeedlessRequestId,
        FullQueue,
        NoQuota,
        InvalidArguments,
    ];
    for sender in [Sender::Gateway, Sender::RemoteGateway] {
        let (reported, result) = server.reported_faults(Call { sender, ..BALANCE }, &order).await;

        assert_eq!(reported, order);
        assert_eq!(result.unwrap(), json("5"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_access_rules_apply_to_the_identity_from_a_layer_directly_after_the_layers() {
    let server = TestServer::start().await;
    let order = [NoToken, DeniedCaller, OtherVersion, FullQueue, NoQuota, InvalidArguments];

    for call in [BALANCE, CHARGE] {
        let (reported, result) =
            server.reported_faults(Call { sender: Sender::TokenHolder, ..call }, &order).await;

        assert_eq!(reported, order);
        assert_eq!(result.unwrap(), json("5"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_keyed_call_passes_the_same_checks_and_no_rejection_leaves_a_record() {
    let server = TestServer::start().await;

    let (reported, result) = server.reported_faults(CHARGE, &COMMON_FAULTS).await;

    assert_eq!(reported, COMMON_FAULTS);
    assert_eq!(result.unwrap(), json("5"));
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_its_record_after_all_checks_but_does_not_wait_in_the_queue() {
    let server = TestServer::start().await;
    server.send(CHARGE, &[]).await.unwrap();

    let faults = [UntrustedSender, DeniedCaller, NoToken, OtherVersion, FullQueue, NoQuota, ReusedRequestId];
    let (reported, result) = server.reported_faults(CHARGE, &faults).await;

    assert_eq!(reported, [UntrustedSender, DeniedCaller, NoToken, OtherVersion, NoQuota, ReusedRequestId]);
    assert_eq!(result.unwrap(), json("5"));
}

#[tokio::test(start_paused = true)]
async fn the_record_is_compared_before_the_arguments_are_decoded() {
    let server = TestServer::start().await;
    server.send(CHARGE, &[]).await.unwrap();

    let status = server.send(CHARGE, &[InvalidArguments]).await.unwrap_err();

    assert_eq!(Fault::of(&status), ReusedRequestId);
}

#[tokio::test(start_paused = true)]
async fn a_query_passes_only_the_access_rules_and_the_outer_layers() {
    let server = TestServer::start().await;
    server.send(CHARGE, &[]).await.unwrap();

    let (reported, result) =
        server.reported_faults(Call { step: Some(QUERY), ..CHARGE }, &COMMON_FAULTS).await;

    assert_eq!(reported, [UntrustedSender, DeniedCaller, NoToken]);
    assert!(note(result).has_record);
}

#[tokio::test(start_paused = true)]
async fn a_query_for_a_method_that_is_not_keyed_is_rejected_like_a_call() {
    let server = TestServer::start().await;
    let query = Call { step: Some(QUERY), request_id: Some(REQUEST_ID), ..BALANCE };

    for (faults, first) in [
        (&[DeniedCaller, NoToken, OtherVersion][..], DeniedCaller),
        (&[NoToken, OtherVersion], NoToken),
        (&[OtherVersion], OtherVersion),
        (&[], NeedlessRequestId),
    ] {
        assert_eq!(Fault::of(&server.send(query, faults).await.unwrap_err()), first);
    }
}

#[tokio::test(start_paused = true)]
async fn a_report_needs_no_permission_and_no_known_method() {
    let server = TestServer::start().await;
    let report = Call { step: Some(HandoverStep::Missed), ..CHARGE };

    let (reported, result) = server.reported_faults(report, &COMMON_FAULTS).await;
    assert_eq!(reported, [UntrustedSender]);
    assert_eq!(note(result), HandoverNote { was_missed: true, ..HandoverNote::default() });

    let unknown = Call { method: "Payments/unknown", ..report };
    assert!(note(server.send(unknown, &[]).await).was_missed);
}

#[tokio::test(start_paused = true)]
async fn a_lookup_needs_a_worker_and_an_allowed_http_client_and_reaches_no_layer() {
    for step in [None, Some(QUERY)] {
        let server = TestServer::start().await;
        let lookup = Call { sender: Sender::Worker, step, ..CHARGE };

        let status = server.send(lookup, &COMMON_FAULTS).await.unwrap_err();
        assert!(status.message().contains("it does not trust stranger"), "{status}");

        let status = server.send(lookup, &COMMON_FAULTS[1..]).await.unwrap_err();
        assert!(status.message().contains("guest may not call"), "{status}");

        let status = server.send(lookup, &COMMON_FAULTS[2..]).await.unwrap_err();
        match step {
            None => assert!(status.message().contains("add that worker to"), "{status}"),
            Some(_) => assert!(!note(Err(status)).has_record),
        }
    }
}
