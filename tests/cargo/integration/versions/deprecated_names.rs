//! The names of release `2b7d8f3` compile, cause a warning, and mean the same as the current names.

#![deny(unfulfilled_lint_expectations)]

use std::{
    any::TypeId,
    net::IpAddr,
    sync::{Arc, mpsc},
    time::{Duration, Instant, SystemTime},
};

use rpcnet::{
    Reason, Response, ResponseKind, Status, layer,
    prelude::*,
    store,
    transport::{memory::MemoryNetwork, tls},
};
use rpcnet_cluster::{
    CircuitBreaker, CircuitError, CircuitState, Resilience, membership, prelude::*, testkit,
};

const SECOND: Duration = Duration::from_secs(1);

/// Evaluates an expression. Compiles only if the expression causes a deprecation warning.
macro_rules! old {
    ($expression:expr) => {{
        #[expect(deprecated, reason = "an old name must cause a warning")]
        let value = ($expression,);
        value.0
    }};
}

#[track_caller]
fn assert_same_debug<T: std::fmt::Debug>(old: T, new: T) {
    assert_eq!(format!("{old:?}"), format!("{new:?}"));
}

#[test]
fn old_types_are_the_current_types() {
    macro_rules! assert_same {
        ($($old:ty => $new:ty,)*) => { $(assert_eq!(old!(TypeId::of::<$old>()), TypeId::of::<$new>(), stringify!($old));)* };
    }
    assert_same! {
        rpcnet::transport::Accepted => rpcnet::transport::AcceptedConnection,
        rpcnet::Answer => rpcnet::Response,
        layer::Answering => layer::ResponseFuture,
        rpcnet::Attempted => rpcnet::PriorAttempt,
        tls::development::Authority => tls::development::CertificateAuthority,
        layer::Carry<u8> => layer::InvokerService<u8>,
        store::Claimed => store::ClaimResult,
        rpcnet::Drained => rpcnet::DrainReport,
        tls::development::Issued => tls::development::CertifiedKey,
        store::Kept => store::StoredResponse,
        rpcnet::KeyedGauge => rpcnet::KeyedCallMonitor,
        rpcnet::KeyedStats => rpcnet::KeyedCallStats,
        layer::Layered<u8> => layer::LayeredInvoker<u8>,
        rpcnet::Local => rpcnet::InProcessChannel,
        rpcnet::Name => rpcnet::MethodName,
        tls::Origin => tls::PemOrigin,
        store::Outcome => store::RequestOutcome,
        layer::Outgoing => layer::ClientRequest,
        store::Pending<'static, u8> => store::StoreFuture<'static, u8>,
        rpcnet::ReaderGone => rpcnet::SendError,
        rpcnet::SentIds<u8> => rpcnet::RequestIdTracker<u8>,
        layer::Serve => layer::RouterService,
        layer::ServerCall => layer::ServerRequest,
        rpcnet::Streamed => rpcnet::Response,
        store::WhenAway => store::WhenUnavailable,
        membership::Config => membership::MembershipConfig,
        rpcnet_cluster::Events => rpcnet_cluster::MembershipEvents,
        rpcnet_cluster::Follow => rpcnet_cluster::RemoteRegistryBuilder,
        rpcnet_cluster::Listed => rpcnet_cluster::StaticRegistryBuilder,
        membership::Malformed => membership::MessageError,
        membership::Output => membership::MembershipOutput,
        rpcnet_cluster::Pick<'static> => rpcnet_cluster::PickContext<'static>,
        rpcnet_cluster::StateError => rpcnet_cluster::StateFileError,
        membership::StreamId => membership::StreamRequestId,
        testkit::Told => testkit::RecordedEvent,
        membership::Unreadable => membership::DecodeError,
        rpcnet_cluster::UnreadableCounts => rpcnet_cluster::DecodeErrorCounts,
    }
}

#[test]
fn old_variants_and_constants_have_the_current_values() {
    macro_rules! assert_same {
        ($($old:expr => $new:pat,)*) => { $(assert!(matches!(old!($old), $new), stringify!($old));)* };
    }
    assert_same! {
        store::ClaimResult::Completed => store::ClaimResult::ResponseDiscarded,
        store::ClaimResult::Forgotten => store::ClaimResult::MaybeForgotten,
        store::ClaimResult::OtherArguments => store::ClaimResult::ArgumentsMismatch,
        store::ClaimResult::Unknown => store::ClaimResult::OutcomeUnknown,
        rpcnet::CloseReason::Broken(String::new()) => rpcnet::CloseReason::TransportFailed(_),
        rpcnet::CloseReason::Ended => rpcnet::CloseReason::PeerClosed,
        rpcnet::CloseReason::Exhausted => rpcnet::CloseReason::StreamIdsExhausted,
        rpcnet::CloseReason::PeerSilent => rpcnet::CloseReason::KeepaliveTimeout,
        rpcnet::CloseReason::Violation(String::new()) => rpcnet::CloseReason::ProtocolViolation(_),
        rpcnet::DEPTH_MAX => rpcnet::NESTING_DEPTH_MAX,
        rpcnet::InvalidMetadata::TooMany => rpcnet::InvalidMetadata::TooManyPairs,
        store::RequestOutcome::NothingRan => store::RequestOutcome::NotExecuted,
        rpcnet::ReaderGone => rpcnet::SendError,
        rpcnet::Reason::Deadline => rpcnet::Reason::DeadlineExceeded,
        rpcnet::Reason::DedupHorizonLost => rpcnet::Reason::DedupWindowExceeded,
        rpcnet::Reason::RecordsUnavailable => rpcnet::Reason::StoreUnavailable,
        rpcnet::Reason::StreamCut => rpcnet::Reason::StreamAborted,
        rpcnet::Reason::UndecodableAnswer => rpcnet::Reason::UndecodableResponse,
        rpcnet::Server::QUEUED_MAX_DEFAULT => rpcnet::Server::QUEUED_CALLS_MAX_DEFAULT,
        rpcnet::Server::RUNNING_MAX_DEFAULT => rpcnet::Server::CONCURRENT_CALLS_MAX_DEFAULT,
        store::StoreError::Busy(1) => store::StoreError::QueueFull(_),
        store::StoreError::Foreign => store::StoreError::ForeignContext,
        store::StoreError::Unencodable(String::new()) => store::StoreError::EncodingFailed(_),
        store::StoreError::UnknownForm => store::StoreError::UnknownFormat,
        tls::TlsError::Development(String::new()) => tls::TlsError::DevelopmentCertificate(_),
        tls::TlsError::NobodyAsked => tls::TlsError::AnonymousWithoutRoots,
        tls::TlsError::Nothing => tls::TlsError::MissingCertificateAndRoots,
        store::WhenUnavailable::BestEffort => store::WhenUnavailable::RunUnrecorded,
        store::WhenUnavailable::Refuse => store::WhenUnavailable::Reject,
        rpcnet_cluster::AttemptEnd::Answered => rpcnet_cluster::AttemptEnd::Responded,
        rpcnet_cluster::AttemptEnd::Outrun => rpcnet_cluster::AttemptEnd::LostRace,
        rpcnet_cluster::FailedAttempts::KEPT_MAX => rpcnet_cluster::FailedAttempts::ATTEMPTS_MAX,
        rpcnet_cluster::KeyError::Text => rpcnet_cluster::KeyError::InvalidKey,
        membership::MessageError::Own => membership::MessageError::FromSelf,
        membership::MessageError::Value("port") => membership::MessageError::InvalidField(_),
        membership::MessageError::Version => membership::MessageError::UnsupportedVersion,
        membership::MembershipOutput::Departed => membership::MembershipOutput::Left,
        rpcnet_cluster::ResilientClient::WAIT_FOR_READY_DEFAULT => rpcnet_cluster::ResilientClient::READY_TIMEOUT_DEFAULT,
        rpcnet_cluster::StateFileError::Foreign => rpcnet_cluster::StateFileError::NotAStateFile,
        rpcnet_cluster::StateFileError::Unreadable(std::io::ErrorKind::Other.into()) => rpcnet_cluster::StateFileError::ReadFailed(_),
        membership::StreamFailure::Unreadable(membership::DecodeError::FromSelf) => membership::StreamFailure::Undecodable(_),
        membership::DecodeError::Own => membership::DecodeError::FromSelf,
        membership::DecodeError::Version => membership::DecodeError::UnsupportedVersion,
        rpcnet_cluster::metrics::WORKERS_MAX => rpcnet_cluster::metrics::WORKER_LABELS_MAX,
        Reason::NoWorkers => rpcnet_cluster::reason::NO_WORKERS,
        Reason::QuorumLost => rpcnet_cluster::reason::QUORUM_LOST,
        Response::Ok(Bytes::new()) => Response { kind: ResponseKind::Ok, .. },
        Response::App(Bytes::new()) => Response { kind: ResponseKind::TypedError, .. },
        Response::AppError(Bytes::new()) => Response { kind: ResponseKind::AppError, .. },
    }
    assert!(old!(matches!(Reason::DeadlineExceeded, Reason::Deadline)));
}

// The compiler checks that these functions exist and cause a warning. The tests below call the generic ones.
const _: () = {
    macro_rules! assert_deprecated {
        ($($old:expr,)*) => { $(let _ = old!($old);)* };
    }
    assert_deprecated! {
        rpcnet::transport::AcceptedConnection::identified,
        rpcnet::CallOptions::first_sent_at_set,
        rpcnet::CallOptions::metadata_set,
        rpcnet::CallOptions::timeout_set,
        rpcnet::CallOptions::trace_now,
        rpcnet::ChannelBuilder::lazy,
        rpcnet::ChannelBuilder::shared_transport,
        store::ClaimResult::Answered,
        rpcnet::Context::remaining,
        rpcnet::Context::runs_again,
        rpcnet::Idempotency::is_repeatable,
        rpcnet::transport::memory::MemoryHost::bind_datagrams,
        rpcnet::transport::memory::MemoryNetwork::cut,
        rpcnet::transport::memory::MemoryNetwork::cut_one_way,
        rpcnet::transport::memory::MemoryNetwork::slow_down,
        rpcnet::MethodDescriptor::answer,
        rpcnet::MethodDescriptor::reruns,
        rpcnet::MethodId::of,
        store::RequestOutcome::Answered,
        rpcnet::Server::keyed,
        rpcnet::ServerBuilder::local,
        rpcnet::ServerBuilder::queued_max,
        rpcnet::ServerBuilder::running_max,
        rpcnet::ServerBuilder::shared_store,
        rpcnet::ServerBuilder::shared_transport,
        rpcnet::Status::retry_hint,
        tls::TlsBuilder::reload_every,
        tls::TlsBuilder::servers,
        rpcnet::TraceContext::from_span,
        rpcnet_cluster::CallReport::hedged,
        rpcnet_cluster::Candidate::failing,
        membership::MembershipConfig::reconciles,
        rpcnet_cluster::FailedAttempts::of,
        rpcnet_cluster::RemoteRegistryBuilder::start,
        rpcnet_cluster::StaticRegistryBuilder::start,
        membership::Membership::covered_records,
        membership::Membership::handle_stream_reply,
        membership::Membership::handle_unreachable,
        membership::Membership::reconciled,
        membership::Membership::refused_records,
        membership::Membership::sharing,
        membership::Membership::state,
        membership::Membership::visible,
        rpcnet_cluster::PickContext::below,
        rpcnet_cluster::PickContext::fraction,
        rpcnet_cluster::Resilience::retry_reserve,
        rpcnet_cluster::Resilience::retry_share,
        rpcnet_cluster::ResilientClient::try_select,
        rpcnet_cluster::ResilientClient::wait_for_ready,
        rpcnet_cluster::SecurityError::Servers,
        rpcnet_cluster::SelectError::Selector,
        rpcnet_cluster::StateFileError::OfAnother,
        testkit::TestCluster::cut,
        testkit::TestCluster::cut_one_way,
        testkit::TestCluster::lose,
        testkit::TestNode::sees,
        testkit::TestNode::slow_down,
        testkit::TestNode::told,
        rpcnet_cluster::Worker::active_connections,
        rpcnet_cluster::WorkerHealth::load,
        rpcnet_cluster::WorkerRegistry::fresh,
        rpcnet_cluster::WorkerRegistry::service,
        rpcnet_cluster::WorkerRegistry::stale_for,
        layer::ClientRequest::is_streaming,
        layer::ClientRequest::items_mut,
    }
};

// The compiler checks that the old traits are implemented by the same types.
const _: () = {
    const fn implements<C: rpcnet::Caller + layer::CallerExt, R: layer::AnyCall, S: store::Store>() {}
    implements::<Channel, layer::ClientRequest, Arc<dyn store::RecordStore>>();
};

// The compiler checks that no old name makes a current one ambiguous.
const _: () = {
    use rpcnet::{schema::*, *};
    use rpcnet_cluster::membership::*;
    let _: Option<&(Identity, NodeIdentity, Schema)> = None;
};

mod without_prelude {
    #![forbid(unused_imports)]

    #[expect(deprecated, reason = "an old name must cause a warning")]
    mod order {
        #[derive(rpcnet::Schema, serde::Serialize, serde::Deserialize)]
        pub(super) struct Order(pub(super) u32);
    }

    #[rpcnet::rpc_trait]
    pub(super) trait Echo<T> {
        async fn echo(&self, value: T) -> rpcnet::Result<T>;
    }

    impl<T: Send> Echo<T> for () {
        async fn echo(&self, value: T) -> rpcnet::Result<T> {
            Ok(value)
        }
    }

    #[tokio::test]
    async fn local_works_in_the_module_of_the_trait() {
        assert_eq!(old!(EchoClient::local(())).echo(order::Order(7)).await.unwrap().0, 7);
    }
}

#[tokio::test]
async fn local_works_with_the_prelude() {
    assert_eq!(old!(without_prelude::EchoClient::local(())).echo(7_u32).await.unwrap(), 7);
}

#[tokio::test]
#[deny(deprecated)]
#[forbid(unused_imports)]
async fn a_program_can_define_its_own_local() {
    #[rpc_trait]
    trait Clock {
        async fn local(&self) -> rpcnet::Result<u32>;
    }

    impl Clock for u32 {
        async fn local(&self) -> rpcnet::Result<u32> {
            Ok(*self)
        }
    }

    #[rpc_trait(crate = rpcnet)]
    trait Stock {
        async fn count(&self) -> rpcnet::Result<u32>;
    }

    impl Stock for u32 {
        async fn count(&self) -> rpcnet::Result<u32> {
            Ok(*self)
        }
    }

    impl StockClient<rpcnet::InProcessChannel> {
        fn local() -> Self {
            Self::in_process(3)
        }
    }

    assert_eq!(ClockClient::in_process(12).local().await.unwrap(), 12);
    assert_eq!(StockClient::local().count().await.unwrap(), 3);
}

#[test]
fn old_accessors_return_the_current_values() {
    let now = Instant::now();
    let options = CallOptions::new().timeout(SECOND * 60).first_sent_at(now);
    assert_eq!(old!(options.timeout_set()), Some(SECOND * 60));
    assert_eq!(old!(options.first_sent_at_set()), Some(now));
    assert_eq!(old!(options.deadline(now)), now + SECOND * 60);
    assert_eq!(old!(CallOptions::new().deadline(now)), now + CallOptions::TIMEOUT_DEFAULT);
    assert_eq!(old!(CallOptions::new().explicit_deadline(now)), None);

    let status = Status::new(Reason::Overloaded, Executed::No, "full").with_retry_after(SECOND);
    assert_eq!(old!(status.retry_hint()), Some(SECOND));
    assert_same_debug(old!(status.clone().at("worker")), status.with_context("worker"));

    assert_eq!(old!(rpcnet::MethodId::of("Orders/get")), rpcnet::MethodId::from_name("Orders/get"));
    assert_eq!(old!(Response::new(ResponseKind::Ok, "done").untyped(rpcnet::Codec::Json)).unwrap(), "done");
}

#[test]
fn old_methods_track_request_ids() {
    let tracker = rpcnet::RequestIdTracker::default();
    let id = Uuid::from_u128(1);
    assert!(old!(tracker.send(Instant::now(), id, 7, None)).is_none());
    assert_eq!(old!(tracker.whom(id)), Some(7));

    old!(tracker.take_back(id));
    assert_eq!(tracker.first_target(id), None);
}

#[test]
fn old_methods_configure_tls() {
    assert_same_debug(old!(tls::Pem::file("ca.pem")), tls::Pem::from_file("ca.pem"));
    assert_same_debug(old!(tls::Pem::bytes("text")), tls::Pem::from_bytes("text"));

    let host = MemoryNetwork::new(1).host([10, 0, 0, 1]);
    assert_same_debug(
        old!(tls::Tls::builder().over(host.clone())),
        tls::Tls::builder().underlying_transport(host),
    );

    let authority = tls::development::CertificateAuthority::new().unwrap();
    let now = SystemTime::now();
    assert!(old!(authority.issue_for(["orders.test"], now, now + SECOND)).is_ok());
}

#[tokio::test(start_paused = true)]
async fn old_methods_connect_a_client_and_limit_a_server() {
    let network = MemoryNetwork::new(1);
    let server_ip = IpAddr::from([10, 0, 0, 1]);
    let client_ip = IpAddr::from([10, 0, 0, 2]);

    let builder = Server::builder().register("echo", |bytes| async move {
        tokio::time::sleep(SECOND).await;
        Ok(bytes)
    });
    let builder =
        old!(builder.shared_transport(Arc::new(network.host(server_ip))).running_max(2).queued_max(0));
    let server = builder.bind("10.0.0.1:7000").await.unwrap();
    let address = old!(server.address()).clone();
    tokio::spawn(server.serve());

    let channel = old!(Channel::builder(address).shared_transport(Arc::new(network.host(client_ip))).lazy());
    let call = async || channel.call("echo", vec![1]).await.is_ok();
    assert!(call().await);
    assert_eq!(tokio::join!(biased; call(), call(), call()), (true, true, false));

    old!(network.cut(client_ip, server_ip));
    assert!(!call().await);
}

#[tokio::test(start_paused = true)]
async fn old_methods_call_a_cluster() {
    let cluster = testkit::TestCluster::new(1);
    let node = cluster.node("client").start().await;
    let worker = cluster.node("worker").tag("role", "echo");
    let worker =
        worker.serve(|server| server.register("echo", |bytes| async move { Ok(bytes) })).start().await;
    cluster.converged().await;
    assert_same_debug(old!(node.told()), node.recorded_events());

    let (sender, reports) = mpsc::channel();
    let client = old!(ResilientClient::new(node.registry()).try_select("role=echo")).unwrap();
    let client = old!(client.reporting(move |report| sender.send(report.elapsed).unwrap()));
    old!(worker.slow_down(SECOND / 10));
    client.call("echo", vec![1]).await.unwrap();
    assert!(reports.try_recv().unwrap() >= SECOND / 10);

    old!(cluster.cut(&node, &worker));
    assert!(client.call("echo", vec![1]).await.is_err());
}

#[test]
fn old_methods_configure_a_cluster() {
    assert_same_debug(
        old!(Resilience::default().retry_share(0.5).retry_reserve(7)),
        Resilience::default().retry_ratio(0.5).retries_per_second_min(7),
    );

    let address = "127.0.0.1:0";
    assert_same_debug(
        old!(ClusterMembership::builder().bind(address)),
        ClusterMembership::builder().bind_addr(address),
    );
    assert_same_debug(old!(WorkerRegistry::follow([address])), WorkerRegistry::remote([address]));
    assert_same_debug(old!(WorkerRegistry::listed([address])), WorkerRegistry::static_list([address]));
}

#[tokio::test(start_paused = true)]
async fn old_setters_of_a_circuit_breaker_keep_its_other_settings() {
    let breaker = old!(CircuitBreaker::new().probe_timeout(SECOND));
    let breaker = old!(breaker.failures_in_a_row(1));
    let breaker = old!(breaker.open_for(SECOND * 2, SECOND * 3));
    let breaker = old!(breaker.success_share(0.25, 9));

    let builder = CircuitBreaker::builder().probe_timeout(SECOND).consecutive_failures_max(1);
    assert_same_debug(
        &breaker,
        &builder.open_duration(SECOND * 2, SECOND * 3).success_rate_min(0.25, 9).build(),
    );

    assert_eq!(breaker.call(async { Err::<(), _>(1) }, |_| true).await, Err(CircuitError::Failed(1)));
    assert_eq!(breaker.state(), CircuitState::Open);
}
