//! Retries of keyed calls across a change of their arguments.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet::{
    CallInvoker, CallOptions, Codec, InProcessChannel, Reason, Request, Server, ServerBuilder,
    prelude::*,
    schema::{HasSchema, Schema, Severity, check},
    store::{Claim, ClaimResult, RecordId, RecordStore, RequestOutcome, StoreFuture},
};
use rpcnet_cluster::testkit::TestStore;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::sleep;

use super::SharedNames;

const ID: Uuid = Uuid::from_u128(7);
const SECOND: Duration = Duration::from_secs(1);

#[rpc_trait(name = "Mail")]
trait OldMail {
    async fn greet(&self, request_id: Uuid, name: String, copies: u8) -> rpcnet::Result<u32>;
}

#[rpc_trait(name = "Mail")]
trait NewMail {
    async fn greet(
        &self,
        request_id: Uuid,
        name: String,
        formal: Option<bool>,
        copies: u8,
    ) -> rpcnet::Result<u32>;
}

trait Message: Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Message for T {}

#[rpc_trait(name = T::ORDERS)]
trait Orders<T> {
    async fn place(&self, request_id: Uuid, order: T) -> rpcnet::Result<u32>;
}

/// Each method takes a second, and returns the number of its execution.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicU32>);

impl Counter {
    async fn run(&self) -> rpcnet::Result<u32> {
        let number = self.0.fetch_add(1, Relaxed) + 1;
        sleep(SECOND).await;
        Ok(number)
    }
}

impl OldMail for Counter {
    async fn greet(&self, _: Uuid, _: String, _: u8) -> rpcnet::Result<u32> {
        self.run().await
    }
}

impl NewMail for Counter {
    async fn greet(&self, _: Uuid, _: String, _: Option<bool>, _: u8) -> rpcnet::Result<u32> {
        self.run().await
    }
}

impl<T: Message> Orders<T> for Counter {
    async fn place(&self, _: Uuid, _: T) -> rpcnet::Result<u32> {
        self.run().await
    }
}

/// Writes records as release 0.2.4 has stored them: their two fingerprints are equal for bincode without maps and sets.
#[derive(Debug)]
struct EarlierRelease(TestStore);

impl RecordStore for EarlierRelease {
    fn secret(&self) -> [u8; 16] {
        self.0.secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        let mut claim = claim.clone();
        claim.value_fingerprint = claim.fingerprint;
        Box::pin(async move { self.0.claim(&claim).await })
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

/// Starts workers that share a store and a counter.
struct Deployment {
    store: TestStore,
    counter: Counter,
}

impl Deployment {
    fn new() -> Self {
        Self { store: TestStore::new("records"), counter: Counter::default() }
    }

    fn server(&self) -> ServerBuilder {
        Server::builder().store(self.store.clone())
    }

    fn earlier_release(&self) -> ServerBuilder {
        Server::builder().store(EarlierRelease(self.store.clone()))
    }

    fn old_mail(&self, server: ServerBuilder) -> InProcessChannel {
        server.service(OldMailServer::new(self.counter.clone())).in_process().unwrap()
    }

    fn new_mail(&self, server: ServerBuilder) -> InProcessChannel {
        server.service(NewMailServer::new(self.counter.clone())).in_process().unwrap()
    }

    fn orders<T: Message>(&self, server: ServerBuilder) -> OrdersClient<T, InProcessChannel> {
        let service = OrdersServer::<_, T>::new(self.counter.clone());
        OrdersClient::new(server.service(service).in_process().unwrap())
    }
}

#[derive(Debug, Clone, Copy)]
enum Caller {
    Old,
    New(Option<bool>),
    Json(&'static str),
}

const EQUAL_CALLERS: [Caller; 4] = [
    Caller::Old,
    Caller::New(None),
    Caller::Json(r#"{"name":"Ann","copies":2}"#),
    Caller::Json(r#"{"copies":2,"formal":null,"name":"Ann"}"#),
];

const OTHER_CALLERS: [Caller; 3] =
    [Caller::New(Some(false)), Caller::New(Some(true)), Caller::Json(r#"{"name":"Ann","copies":3}"#)];

impl Caller {
    async fn greet(self, worker: &InProcessChannel) -> Result<u32, Option<Reason>> {
        let result = match self {
            Self::Old => OldMailClient::new(worker.clone()).greet(ID, "Ann".into(), 2).await,
            Self::New(formal) => NewMailClient::new(worker.clone()).greet(ID, "Ann".into(), formal, 2).await,
            Self::Json(text) => {
                let message = [Codec::JSON_PREFIX, text.as_bytes()].concat();
                let mut request = Request::untyped("Mail/greet", message, CallOptions::new());
                request.request_id = Some(ID);

                let response = worker.invoke(request).await.map_err(|status| status.reason())?;
                return Ok(serde_json::from_slice(&response.payload[Codec::JSON_PREFIX.len()..]).unwrap());
            }
        };
        result.map_err(|error| error.reason())
    }
}

const REUSED: Result<u32, Option<Reason>> = Err(Some(Reason::RequestIdReused));

#[tokio::test(start_paused = true)]
async fn an_added_argument_that_is_none_does_not_break_a_retry() {
    assert!(check(&Schema::of::<OldMailClient>(), &Schema::of::<NewMailClient>()).is_clean());

    for (first, first_worker) in EQUAL_CALLERS.into_iter().flat_map(|caller| [(caller, 0), (caller, 1)]) {
        let deployment = Deployment::new();
        let workers = [deployment.old_mail(deployment.server()), deployment.new_mail(deployment.server())];
        assert_eq!(first.greet(&workers[first_worker]).await, Ok(1));

        for (retry, worker) in EQUAL_CALLERS.into_iter().flat_map(|caller| [(caller, 0), (caller, 1)]) {
            let result = retry.greet(&workers[worker]).await;
            assert_eq!(result, Ok(1), "{first:?} at {first_worker}, then {retry:?} at {worker}");
        }
        for other in OTHER_CALLERS {
            assert_eq!(other.greet(&workers[1]).await, REUSED, "{first:?} at {first_worker}, then {other:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_records_of_an_earlier_release_match_equal_values_while_they_run_and_afterwards() {
    for is_old_version in [true, false] {
        let deployment = Deployment::new();
        let (first, earlier) = match is_old_version {
            true => (Caller::Old, deployment.old_mail(deployment.earlier_release())),
            false => (Caller::New(None), deployment.new_mail(deployment.earlier_release())),
        };
        let upgraded = deployment.new_mail(deployment.server());

        let retry = async {
            sleep(SECOND / 2).await;
            EQUAL_CALLERS[3].greet(&upgraded).await
        };
        assert_eq!(tokio::join!(first.greet(&earlier), retry), (Ok(1), Ok(1)));

        for retry in EQUAL_CALLERS {
            assert_eq!(retry.greet(&upgraded).await, Ok(1), "{first:?}, then {retry:?}");
        }
        for other in OTHER_CALLERS {
            assert_eq!(other.greet(&upgraded).await, REUSED, "{first:?}, then {other:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_bincode_of_other_values_does_not_match_the_record_of_an_earlier_release() {
    messages! {
        struct Old { tip: Option<u8>, count: u8, items: Vec<u8> }
        struct New { tip: Option<u8>, fee: Option<u8>, count: u8, items: Vec<u8> }
    }
    let place_old = async |deployment: &Deployment, order: Old| {
        deployment.orders(deployment.earlier_release()).place(ID, order).await.unwrap()
    };

    // Without its `None`, each second order has the bytes of the first.
    let deployment = Deployment::new();
    place_old(&deployment, Old { tip: None, count: 2, items: vec![9] }).await;
    let other = Old { tip: None, count: 0, items: vec![1, 9] };
    let result = deployment.orders(deployment.server()).place(ID, other).await;
    assert_eq!(result.map_err(|error| error.reason()), REUSED);

    let deployment = Deployment::new();
    place_old(&deployment, Old { tip: Some(5), count: 2, items: vec![] }).await;
    let other = New { tip: None, fee: Some(5), count: 2, items: vec![] };
    let result = deployment.orders(deployment.server()).place(ID, other).await;
    assert_eq!(result.map_err(|error| error.reason()), REUSED);
}

/// Returns whether the check warns of retries. It must accept the change.
fn warns<O: HasSchema, N: HasSchema>() -> bool {
    let report = check(&Schema::of::<O>(), &Schema::of::<N>());
    assert!(!report.is_breaking(), "{report}");

    let mut warnings = report.changes.iter().filter(|change| change.severity == Severity::Warning);
    warnings.any(|change| change.description.contains("can get `RequestIdReused`"))
}

/// Returns whether a retry with the new version gets the recorded response. Asserts that the check warns exactly if it does not.
async fn retry_matches<O: Message, N: Message>(old: O, new: N) -> bool {
    let deployment = Deployment::new();
    deployment.orders(deployment.server()).place(ID, old).await.unwrap();

    let result = deployment.orders(deployment.server()).place(ID, new).await.map_err(|error| error.reason());
    assert!([Ok(1), REUSED].contains(&result), "{result:?}");
    assert_eq!(warns::<OrdersClient<O>, OrdersClient<N>>(), result.is_err());
    result.is_ok()
}

messages! {
    struct Order { count: u8, price: u8 }
}

const ORDER: Order = Order { count: 255, price: 2 };

#[tokio::test(start_paused = true)]
async fn optional_fields_wider_integers_and_new_variants_keep_a_retry_matching() {
    messages! {
        struct WithOptions {
            count: u32,
            labels: Option<HashMap<String, String>>,
            #[serde(default, skip_serializing_if = "Option::is_none")] note: Option<String>,
            price: i64,
        }
        #[serde(tag = "kind")] enum OldPayment { Card { digits: u8 } }
        #[serde(tag = "kind")] enum NewPayment { Cash, Card { holder: Option<String>, digits: u8 } }
    }

    assert!(retry_matches(ORDER, WithOptions { count: 255, labels: None, note: None, price: 2 }).await);
    assert!(
        retry_matches(OldPayment::Card { digits: 4 }, NewPayment::Card { holder: None, digits: 4 }).await
    );
}

#[tokio::test(start_paused = true)]
async fn the_check_warns_of_each_accepted_change_of_a_type_that_breaks_a_retry() {
    messages! {
        struct WithDefault { count: u8, price: u8, #[serde(default)] gift: bool }
        struct Reordered { price: u8, count: u8 }
        struct Renamed { #[serde(alias = "count")] amount: u8, price: u8, note: Option<String> }
        struct Optional { count: u8, price: Option<u8> }
        struct WithNote { count: u8, price: u8, note: Option<String> }
    }

    assert!(!retry_matches(ORDER, WithDefault { count: 255, price: 2, gift: false }).await);
    assert!(!retry_matches(WithDefault { count: 255, price: 2, gift: true }, ORDER).await);
    assert!(!retry_matches(ORDER, Reordered { price: 2, count: 255 }).await);
    assert!(!retry_matches(ORDER, Optional { count: 255, price: Some(2) }).await);

    let with_note = WithNote { count: 255, price: 2, note: Some("fragile".into()) };
    assert!(!retry_matches(with_note, ORDER).await);

    // Without `note`, both versions would have the same bincode, which also matches.
    assert!(!retry_matches(ORDER, Renamed { amount: 255, price: 2, note: None }).await);
}

#[test]
fn the_check_warns_of_other_forms_of_equal_values() {
    messages! {
        struct Written { #[serde(default)] items: Vec<u8> }
        struct Skipped { #[serde(default, skip_serializing_if = "Vec::is_empty")] items: Vec<u8> }
        enum OldState { Open }
        enum NewState { #[serde(alias = "Open")] Pending }
    }

    assert!(warns::<OrdersClient<Written>, OrdersClient<Skipped>>());
    assert!(warns::<OrdersClient<OldState>, OrdersClient<NewState>>());
    assert!(warns::<OrdersClient<Vec<u8>>, OrdersClient<Bytes>>());
    assert!(warns::<OrdersClient<f32>, OrdersClient<f64>>());
}

#[test]
fn the_check_warns_only_of_the_arguments_of_keyed_methods() {
    messages! {
        struct WithDefault { count: u8, price: u8, #[serde(default)] gift: bool }
    }
    #[rpc_trait(name = "Shop")]
    trait Old {
        async fn find(&self, request_id: Uuid, id: u8) -> Result<Order, ()>;
        async fn move_to(&self, request_id: Uuid, shelf: u8, row: u8) -> Result<(), ()>;
        async fn pay(&self, request_id: Uuid, tip: Option<u8>) -> Result<(), ()>;
        async fn place(&self, request_id: Uuid, order: Order) -> Result<(), ()>;
        async fn quote(&self, order: Order) -> Result<(), ()>;
    }
    #[rpc_trait(name = "Shop")]
    trait New {
        async fn find(&self, request_id: Uuid, #[rpc(alias = "id")] number: u8) -> Result<WithDefault, ()>;
        async fn move_to(&self, request_id: Uuid, row: u8, shelf: u8) -> Result<(), ()>;
        async fn pay(&self, request_id: Uuid, #[rpc(alias = "tip")] extra: Option<u8>) -> Result<(), ()>;
        async fn place(&self, request_id: Uuid, order: WithDefault) -> Result<(), ()>;
        async fn quote(&self, order: WithDefault) -> Result<(), ()>;
    }

    let mut report = check(&Schema::of::<OldClient>(), &Schema::of::<NewClient>());
    report.changes.retain(|change| change.description.contains("RequestIdReused"));

    let locations = Vec::from_iter(report.changes.iter().map(|change| &change.location));
    assert_eq!(locations, ["Shop/move_to arguments", "Shop/pay arguments", "Shop/place arguments.order"]);
    assert_eq!(
        report.to_string().lines().find(|line| line.contains("Shop/place")).unwrap(),
        "warning: Shop/place arguments.order: optional field `WithDefault.gift` added, so a retry of a keyed call from before the \
         deployment can get `RequestIdReused`; finish the open requests first, or add an `Option` or a new method instead"
    );
}
