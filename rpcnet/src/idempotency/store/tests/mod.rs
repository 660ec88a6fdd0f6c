//! Tests of servers with the records that released versions have written.

#[path = "../../../../fixtures/aliases.rs"]
mod aliases;
mod equal_arguments;
mod open_journals;
#[path = "../../../../fixtures/payments.rs"]
mod payments;
mod redb_format;
#[path = "../../../../fixtures/redis_dump.rs"]
mod redis_dump;
mod redis_format;

use std::{path::Path, sync::Arc, time::Duration};

use uuid::Uuid;

use self::payments::{
    Caller, Case, Encoding, PaymentsClient, TOKEN, TestServer, call, calls, describe, order, recorded_result,
    request_id,
};
use super::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture};
use crate::{
    CacheLimits, Context, Reason, Server, WhenFull, idempotency::backends::redis::tests::TestRedis,
    layer::AuthorizeLayer,
};

fn read_fixture(release: &str, name: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(release).join(name)).unwrap()
}

/// Returns limits with which the records of the fixtures have not expired.
fn limits() -> CacheLimits {
    CacheLimits { window: Duration::MAX, ..CacheLimits::default() }
}

#[derive(Clone, Copy)]
enum StoreKind {
    Redb,
    Redis,
}

/// Makes two tests of each function with a [`StoreKind`], because only one of them runs without Redis.
macro_rules! test_each_store {
    ($($name:ident),+ $(,)?) => {$(
        mod $name {
            #[tokio::test]
            async fn redb() {
                super::$name(super::StoreKind::Redb).await;
            }

            #[tokio::test]
            #[ignore = "needs Redis"]
            async fn redis() {
                super::$name(super::StoreKind::Redis).await;
            }
        }
    )+};
}
use test_each_store;

/// Runs `check` on a store with the records of `release`.
async fn with_store(
    kind: StoreKind,
    release: &str,
    limits: CacheLimits,
    check: impl AsyncFn(Arc<dyn RecordStore>),
) {
    match kind {
        StoreKind::Redb => {
            let folder = tempfile::tempdir().unwrap();
            check(Arc::new(redb_format::restore(&folder, release, limits))).await;
        }
        StoreKind::Redis => {
            let redis = TestRedis::start(&[]);
            check(Arc::new(redis_format::restore(&redis, release, limits).await)).await;
        }
    }
}

async fn start_server(store: Arc<dyn RecordStore>) -> TestServer {
    let builder = || Server::builder().cluster_name("orders").store(Arc::clone(&store));
    let bearer = AuthorizeLayer::bearer([("shop", TOKEN)]).unwrap();
    TestServer::start(builder(), builder().layer(bearer), Context::is_rerun).await
}

/// Returns a new client, which does not mark its calls as retries.
fn client(server: &TestServer, caller: Caller) -> PaymentsClient {
    PaymentsClient::new(server.channel(caller).connect_lazy())
}

/// Repeats the recorded calls of `callers` twice. Only an unfinished call with `on_unknown = "rerun"` may run, and only once.
async fn repeat_calls(
    server: &TestServer,
    encodings: &[Encoding],
    callers: [Caller; 3],
    expected: fn(Case) -> Result<String, Reason>,
) {
    for &encoding in encodings {
        for (caller, cases) in calls(encoding).into_iter().filter(|(caller, _)| callers.contains(caller)) {
            let client = client(server, caller);
            for &case in cases {
                let executions = server.executions() + usize::from(case == Case::UnfinishedRerun);
                for _ in 0..2 {
                    let result = call(&client, request_id(encoding, caller, case), case).await;
                    assert_eq!(
                        (result, server.executions()),
                        (expected(case), executions),
                        "{encoding:?} {caller:?} {case:?}"
                    );
                }
            }
        }
    }
}

/// The number of records that the calls of the fixtures leave in one encoding.
const RECORDS: usize = 19;

const ENCODINGS: &[Encoding] = &[Encoding::Bincode, Encoding::Postcard, Encoding::Json];
/// The callers that had the same identity in `2b7d8f3`, and the remaining ones.
const SAME_IDENTITY: [Caller; 3] = [Caller::Anonymous, Caller::Uri, Caller::DnsName];
const NEW_IDENTITY: [Caller; 3] = [Caller::Token, Caller::CommonName, Caller::TokenAndUri];

async fn records_since_92f950c_are_replayed(kind: StoreKind) {
    for release in ["92f950c", "f9a3adc4", "17f69c7e", "f715cfd7", "71c31bd5", "90640fc8"] {
        with_store(kind, release, limits(), async |store| {
            let server = start_server(store).await;
            repeat_calls(&server, &[Encoding::Bincode], SAME_IDENTITY, recorded_result).await;
            repeat_calls(&server, &[Encoding::Bincode], NEW_IDENTITY, recorded_result).await;
        })
        .await;
    }
}

async fn records_of_2b7d8f3_are_replayed(kind: StoreKind) {
    with_store(kind, "2b7d8f3", limits(), async |store| {
        repeat_calls(&start_server(store).await, ENCODINGS, SAME_IDENTITY, recorded_result).await;
    })
    .await;
}

async fn request_of_a_caller_without_an_identity_in_2b7d8f3_does_not_run_again(kind: StoreKind) {
    let expected = |case| match case {
        Case::Panicked | Case::Unfinished | Case::UnfinishedRerun => recorded_result(case),
        _ => Err(Reason::AlreadyCompleted),
    };
    with_store(kind, "2b7d8f3", limits(), async |store| {
        repeat_calls(&start_server(store).await, ENCODINGS, NEW_IDENTITY, expected).await;
    })
    .await;
}

/// The bincode of `Some(0)` is that of `None` after the byte 1, which `2b7d8f3` has put in front of the arguments.
async fn other_arguments_are_rejected_in_a_store_with_both_forms(kind: StoreKind) {
    with_store(kind, "2b7d8f3", limits(), async |store| {
        let server = start_server(store).await;
        for caller in [Caller::Anonymous, Caller::Uri, Caller::Token] {
            let client = client(&server, caller);
            let old_id = request_id(Encoding::Bincode, caller, Case::AppError);
            let new_id = Uuid::new_v4();
            assert_eq!(client.refund(new_id, Some(0)).await.unwrap(), 0);

            for (id, cents) in [(old_id, Some(0)), (old_id, Some(5)), (new_id, None), (new_id, Some(5))] {
                let result = describe(client.refund(id, cents).await);
                assert_eq!(result, Err(Reason::RequestIdReused), "{caller:?} {id} {cents:?}");
            }
            assert_eq!(client.refund(new_id, Some(0)).await.unwrap(), 0);
        }
        assert_eq!(server.executions(), 3);
    })
    .await;
}

async fn callers_do_not_share_the_ids_of_new_requests(kind: StoreKind) {
    with_store(kind, "2b7d8f3", limits(), async |store| {
        let server = start_server(store).await;
        for case in [Case::Ok, Case::Renamed, Case::Panicked] {
            for caller in [Caller::Anonymous, Caller::Uri, Caller::CommonName, Caller::Token] {
                let executions = server.executions();
                let result = call(&client(&server, caller), Uuid::from_u128(7), case).await;
                assert_eq!(server.executions(), executions + 1, "{caller:?} {case:?}: {result:?}");
            }
        }
    })
    .await;
}

async fn old_record_of_an_identified_caller_is_not_replayed_to_another_caller(kind: StoreKind) {
    with_store(kind, "2b7d8f3", limits(), async |store| {
        let server = start_server(store).await;
        let id = request_id(Encoding::Bincode, Caller::Uri, Case::Renamed);
        for caller in [Caller::Anonymous, Caller::DnsName, Caller::Token] {
            client(&server, caller).capture(id).await.unwrap();
        }
        assert_eq!(server.executions(), 3);
    })
    .await;
}

async fn client_of_another_version_gets_the_response_that_2b7d8f3_has_recorded(kind: StoreKind) {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Receipt {
        cents: u64,
    }

    #[crate::rpc_trait(crate = crate, name = "Payments")]
    trait Checkout {
        async fn pay(&self, request_id: Uuid, fee: u64, order: payments::Order) -> crate::Result<Receipt>;
    }

    with_store(kind, "2b7d8f3", limits(), async |store| {
        let server = start_server(store).await;
        let client = CheckoutClient::new(server.channel(Caller::Anonymous).connect_lazy());
        for &encoding in ENCODINGS {
            let id = request_id(encoding, Caller::Anonymous, Case::Ok);
            assert_eq!(client.pay(id, 30, order(5000)).await.unwrap().cents, 5030);
        }
        assert_eq!(server.executions(), 0);
    })
    .await;
}

async fn anonymous_records_of_2b7d8f3_make_room_for_new_ones(kind: StoreKind) {
    let limits =
        CacheLimits { entries_max: 100, caller_percent: 10, when_full: WhenFull::BestEffort, ..limits() };
    with_store(kind, "2b7d8f3", limits, async |store| {
        let server = start_server(store).await;
        let first_id = Uuid::from_u128(1);
        for id in 1..=10 {
            client(&server, Caller::Anonymous).capture(Uuid::from_u128(id)).await.unwrap();
        }

        client(&server, Caller::Anonymous).capture(first_id).await.unwrap();
        assert_eq!(server.executions(), 10, "the old records are removed before the new ones");
    })
    .await;
}

/// A store of a user, with only the required methods.
#[derive(Debug)]
struct CountingStore(Arc<dyn RecordStore>, parking_lot::Mutex<usize>);

impl RecordStore for CountingStore {
    fn secret(&self) -> [u8; 16] {
        self.0.secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        *self.1.lock() += 1;
        self.0.claim(claim)
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.0.finish(record, fence, outcome)
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_with_only_the_required_methods_conforms() {
    super::conformance::check_store(async |window| {
        let database =
            redb::Builder::new().create_with_backend(redb::backends::InMemoryBackend::new()).unwrap();
        let store = super::RedbStore::with_database(Arc::new(database), CacheLimits { window, ..limits() });
        CountingStore(Arc::new(store.unwrap()), 0.into())
    })
    .await;
}

async fn new_request_and_its_repeat_take_one_claim_each(kind: StoreKind) {
    with_store(kind, "2b7d8f3", limits(), async |store| {
        let store = Arc::new(CountingStore(store, 0.into()));
        let server = start_server(store.clone()).await;
        for claims in 1..=2 {
            client(&server, Caller::Token).capture(Uuid::from_u128(7)).await.unwrap();
            assert_eq!((*store.1.lock(), server.executions()), (claims, 1));
        }
    })
    .await;
}

test_each_store!(
    records_since_92f950c_are_replayed,
    records_of_2b7d8f3_are_replayed,
    request_of_a_caller_without_an_identity_in_2b7d8f3_does_not_run_again,
    other_arguments_are_rejected_in_a_store_with_both_forms,
    callers_do_not_share_the_ids_of_new_requests,
    old_record_of_an_identified_caller_is_not_replayed_to_another_caller,
    client_of_another_version_gets_the_response_that_2b7d8f3_has_recorded,
    anonymous_records_of_2b7d8f3_make_room_for_new_ones,
    new_request_and_its_repeat_take_one_claim_each,
);
