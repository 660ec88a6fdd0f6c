//! A server drops no value that was sent, and a cluster client finds the workers that know it.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{CallInvoker, Executed, InProcessChannel, Reason, prelude::*, schema::Schema};
use rpcnet_app::{App, AppBuilder, testkit::*};
use rpcnet_cluster::{FailedAttempts, ResilientClient, WorkerRegistry};
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::sleep};

use crate::support::{ANY_PORT, RunningApp, app, assert_contains, discard_other_logs, http_with, wait_until};

const SECOND: Duration = Duration::from_secs(1);

/// The charges of all workers. A method without a request id has none.
#[derive(Clone, Default)]
struct Card(Arc<Mutex<Vec<Option<Uuid>>>>);

impl Card {
    fn add_charge(&self, request_id: Option<Uuid>, cents: u64) -> rpcnet::Result<u64> {
        self.0.lock().push(request_id);
        Ok(cents)
    }

    fn charge_count(&self) -> usize {
        self.0.lock().len()
    }
}

/// Defines a version of the service. Each method returns the charged cents.
macro_rules! version {
    ($module:ident, { $($field:ident: $type:ty),* }, |$order:ident| $total:expr) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize, Clone)]
            pub(super) struct Order {
                pub(super) cents: u64,
                $(pub(super) $field: $type,)*
            }

            /// All versions of a method with this type have the same fingerprint.
            #[derive(Serialize, Deserialize)]
            #[serde(tag = "type")]
            pub(super) enum Payment {
                Card {
                    #[serde(flatten)]
                    order: Order,
                },
            }

            #[rpc_trait]
            pub(super) trait Till {
                async fn charge(&self, order: Order) -> rpcnet::Result<u64>;
                async fn charge_tagged(&self, payment: Payment) -> rpcnet::Result<u64>;
                async fn charge_all(&self, orders: Streaming<Order>) -> rpcnet::Result<u64>;
                #[rpc(route = "customer")]
                async fn charge_routed(&self, customer: u64, order: Order) -> rpcnet::Result<u64>;
                async fn charge_once(&self, request_id: Uuid, order: Order) -> rpcnet::Result<u64>;
                #[rpc(read)]
                async fn last_order(&self) -> rpcnet::Result<Order>;
            }

            #[rpc_trait]
            pub(super) trait Billing {
                #[rpc(durable)]
                async fn bill(&self, ctx: Context, request_id: Uuid, order: Order) -> rpcnet::Result<u64>;
            }

            fn total($order: &Order) -> u64 {
                $total
            }

            impl Till for Card {
                async fn charge(&self, order: Order) -> rpcnet::Result<u64> {
                    self.add_charge(None, total(&order))
                }

                async fn charge_tagged(&self, payment: Payment) -> rpcnet::Result<u64> {
                    let Payment::Card { order } = payment;
                    self.add_charge(None, total(&order))
                }

                async fn charge_all(&self, mut orders: Streaming<Order>) -> rpcnet::Result<u64> {
                    let mut sum = 0;
                    while let Some(order) = orders.next().await {
                        sum += total(&order?);
                    }
                    self.add_charge(None, sum)
                }

                async fn charge_routed(&self, _: u64, order: Order) -> rpcnet::Result<u64> {
                    self.add_charge(None, total(&order))
                }

                async fn charge_once(&self, request_id: Uuid, order: Order) -> rpcnet::Result<u64> {
                    sleep(Duration::from_millis(5)).await;
                    self.add_charge(Some(request_id), total(&order))
                }

                async fn last_order(&self) -> rpcnet::Result<Order> {
                    Ok(Order { cents: 500, $($field: Some(1),)* })
                }
            }

            impl Billing for Card {
                async fn bill(&self, ctx: Context, request_id: Uuid, order: Order) -> rpcnet::Result<u64> {
                    let cents = total(&order);
                    Ok(ctx.run_step("charge", |_| async { self.add_charge(Some(request_id), cents) }).await?)
                }
            }
        }
    };
}

version!(old, {}, |order| order.cents);
version!(new, { discount: Option<u64> }, |order| order.cents - order.discount.unwrap_or(0));
version!(renamed, { rebate: Option<u64> }, |order| order.cents - order.rebate.unwrap_or(0));

#[rpc_trait(name = "Till")]
trait TillWithDryRun {
    async fn charge(&self, order: old::Order, dry_run: bool) -> rpcnet::Result<u64>;
}

fn order(discount: Option<u64>) -> new::Order {
    new::Order { cents: 500, discount }
}

/// Calls each unary method of `Till`.
async fn charge_each_way(
    till: &new::TillClient<impl CallInvoker>,
    request_id: Uuid,
    discount: Option<u64>,
) -> [Result<u64, CallError>; 4] {
    [
        till.charge(order(discount)).await,
        till.charge_tagged(new::Payment::Card { order: order(discount) }).await,
        till.charge_routed(request_id.as_u64_pair().1, order(discount)).await,
        till.charge_once(request_id, order(discount)).await,
    ]
}

#[track_caller]
fn assert_refused(result: Result<u64, CallError>, name: &str) {
    let error = result.expect_err("the card was charged without the value");
    assert_eq!(
        (error.reason(), error.executed()),
        (Some(Reason::IncompatibleMethod), Executed::No),
        "{error}"
    );
    assert_contains(error, &[name]);
}

/// Calls a server that lacks `discount` and `dry_run`.
async fn check_refusals(channel: impl CallInvoker, card: &Card) {
    let (till, request_id) = (new::TillClient::new(channel.clone()), Uuid::new_v4());

    for result in charge_each_way(&till, request_id, Some(200)).await {
        assert_refused(result, "unknown field `discount`");
    }
    let dry_run = TillWithDryRunClient::new(channel).charge(old::Order { cents: 500 }, true).await;
    assert_refused(dry_run, "unknown argument `dry_run`");

    let upload = till.charge_all(Streaming::iter([order(None), order(Some(200))])).await;
    assert_contains(upload.unwrap_err(), &["unknown field `discount`"]);
    assert_eq!(card.charge_count(), 0);

    // The refusal has left no record of the request id.
    assert_eq!(charge_each_way(&till, request_id, None).await.map(Result::unwrap), [500; 4]);
    assert_eq!(till.charge_all(Streaming::iter([order(None)])).await.unwrap(), 500);

    // The recorded response is not the result of a call with a discount.
    let reused = till.charge_once(request_id, order(Some(200))).await.unwrap_err();
    assert_eq!(reused.reason(), Some(Reason::RequestIdReused));
}

#[tokio::test]
async fn an_old_server_in_this_process_refuses_a_new_value() {
    let card = Card::default();
    check_refusals(InProcessChannel::new(old::TillServer::new(card.clone())).unwrap(), &card).await;
}

#[tokio::test]
async fn a_server_refuses_the_value_of_a_renamed_optional_field() {
    let card = Card::default();
    check_refusals(InProcessChannel::new(renamed::TillServer::new(card.clone())).unwrap(), &card).await;
}

#[tokio::test]
async fn an_old_worker_refuses_a_new_value_over_rpc() {
    let card = Card::default();
    let worker = app(&[]).bind().await.unwrap().service(old::TillServer::new(card.clone()));
    let worker = RunningApp::start(worker).await;

    check_refusals(Channel::connect(&*worker.rpc).await.unwrap(), &card).await;
}

#[tokio::test]
async fn an_old_worker_refuses_a_new_value_over_http() {
    let card = Card::default();
    let worker = app(&[]).bind().await.unwrap().service(old::TillServer::new(card.clone()));
    let worker = RunningApp::start(worker).await;

    for (method, body, name) in [
        ("charge", r#"{"order":{"cents":500,"discount":200}}"#, "`discount`"),
        ("charge", r#"{"order":{"cents":500},"dry_run":true}"#, "`dry_run`"),
        ("charge_once", r#"{"order":{"cents":500,"discount":200}}"#, "`discount`"),
        ("charge_tagged", r#"{"payment":{"type":"Card","cents":500,"discount":200}}"#, "`discount`"),
    ] {
        let key = if method == "charge_once" { "Idempotency-Key: a\r\n" } else { "" };
        let response = http_with(&worker.http, &format!("POST /api/Till/{method}\n{body}"), key).await;
        assert_contains(response, &["400 Bad Request", name]);
    }
    assert_eq!(card.charge_count(), 0);
}

#[tokio::test]
async fn a_client_ignores_the_new_fields_of_a_result() {
    let till = old::TillClient::new(InProcessChannel::new(new::TillServer::new(Card::default())).unwrap());
    assert_eq!(till.last_order().await.unwrap().cents, 500);
}

#[tokio::test]
async fn a_gateway_and_the_port_of_an_old_worker_find_the_new_worker() {
    let (card, mut workers) = (Card::default(), Vec::<RunningApp>::new());
    let mut client = None;
    for number in 0..6 {
        let seed = workers.first().map_or("", |worker| &worker.seed);
        let worker = app(&[("RPCNET_SEEDS", seed)]).bind().await.unwrap();
        client.get_or_insert(worker.client());

        let worker = match number {
            5 => worker.service(new::TillServer::new(card.clone())),
            _ => worker.service(old::TillServer::new(card.clone())),
        };
        workers.push(RunningApp::start(worker).await);
    }

    let client = client.unwrap();
    let till = new::TillClient::new(client.clone());
    wait_until(async || till.charge(order(Some(200))).await.is_ok()).await;

    let gateway = rpcnet_http::HttpServer::builder().forwarded_services(Schema::of::<new::TillClient>());
    let gateway = gateway.bind(ANY_PORT).await.unwrap();
    gateway.set_client(&client);
    let (gateway_port, old_port) = (gateway.local_addr().to_string(), &workers[0].http);

    let order = r#""order":{"cents":500,"discount":200}"#;
    for number in 0..12 {
        let request = |method, customer: &str| format!("POST /api/Till/{method}\n{{{customer}{order}}}");
        let mut responses = vec![http_with(&gateway_port, &request("charge", ""), "").await];

        for port in [&gateway_port, old_port] {
            let key = format!("Idempotency-Key: {}\r\n", Uuid::new_v4());
            responses.push(http_with(port, &request("charge_once", ""), &key).await);
            responses.push(
                http_with(port, &request("charge_routed", &format!(r#""customer":{number},"#)), "").await,
            );
        }
        for response in responses {
            assert!(response.starts_with("200") && response.trim_end().ends_with("300"), "{response}");
        }
    }
}

/// Workers of both versions, in virtual time.
struct Fleet {
    cluster: TestCluster,
    card: Card,
    has_store: bool,
}

impl Fleet {
    fn new(has_store: bool) -> Self {
        discard_other_logs();
        Self { cluster: TestCluster::new(1), card: Card::default(), has_store }
    }

    async fn start(&self, number: usize, is_new: bool) -> TestApp {
        let (card, has_store) = (self.card.clone(), self.has_store);
        let wire = async move |settings: AppBuilder| -> rpcnet::Result<App> {
            let app = settings.bind().await?;
            let app = match is_new {
                true => app.service(new::TillServer::new(card.clone())),
                false => app.service(old::TillServer::new(card.clone())),
            };
            Ok(match (has_store, is_new) {
                (true, true) => app.service(new::BillingServer::new(card)),
                (true, false) => app.service(old::BillingServer::new(card)),
                (false, _) => app,
            })
        };

        let settings = self.cluster.app(&format!("till-{number}"));
        let settings = if has_store { settings.store(&self.cluster.store()) } else { settings };
        settings.start(wire).await.unwrap()
    }

    async fn start_old(&self, count: usize) -> Vec<TestApp> {
        let mut workers = Vec::new();
        for number in 0..count {
            workers.push(self.start(number, false).await);
        }
        workers
    }

    async fn connect(&self, label: &str) -> TestApp {
        let caller = self.cluster.app(label).connect().await.unwrap();
        sleep(2 * SECOND).await;
        caller
    }

    fn list_client(&self, workers: &[TestApp]) -> ResilientClient {
        let list = WorkerRegistry::static_list(workers.iter().map(|worker| worker.rpc_addr().to_string()));
        let host = self.cluster.network().host(std::net::IpAddr::from([10, 9, 9, 9]));
        ResilientClient::new(list.transport(host).build())
    }

    #[track_caller]
    fn assert_no_request_ran_twice(&self) {
        let ids = Vec::from_iter(self.card.0.lock().iter().copied().flatten());
        assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len());
    }
}

/// Makes each kind of call with and without the new field, until it is stopped. Panics at the first wrong result.
async fn keep_charging(
    client: ResilientClient,
    has_store: bool,
    next_id: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) {
    let (till, billing) = (new::TillClient::new(client.clone()), new::BillingClient::new(client));

    while !stop.load(Relaxed) {
        for (discount, cents) in [(Some(200), 300), (None, 500)] {
            let request_id = Uuid::from_u64_pair(1, next_id.fetch_add(1, Relaxed));
            assert_eq!(charge_each_way(&till, request_id, discount).await.map(Result::unwrap), [cents; 4]);

            if has_store {
                let request_id = Uuid::from_u64_pair(2, next_id.fetch_add(1, Relaxed));
                assert_eq!(billing.bill(request_id, order(discount)).await.unwrap(), cents);
            }
        }
        sleep(SECOND / 2).await;
    }
}

async fn deploy_and_roll_back(has_store: bool) {
    const WORKERS: usize = 8;

    let fleet = Fleet::new(has_store);
    let mut workers = fleet.start_old(WORKERS).await;
    let first_new = fleet.start(WORKERS, true).await;
    let caller = fleet.connect("web").await;

    let (next_id, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let mut load = JoinSet::new();
    for _ in 0..4 {
        load.spawn(keep_charging(caller.client(), has_store, Arc::clone(&next_id), Arc::clone(&stop)));
    }

    for (round, is_new) in [(1, true), (2, false)] {
        for (index, worker) in workers.iter_mut().enumerate() {
            let replacement = fleet.start(round * 100 + index, is_new).await;
            std::mem::replace(worker, replacement).drain().await.unwrap();
            sleep(SECOND).await;
        }
    }
    stop.store(true, Relaxed);
    load.join_all().await;
    assert!(fleet.card.charge_count() > 2_000, "{}", fleet.card.charge_count());
    fleet.assert_no_request_ran_twice();

    first_new.drain().await.unwrap();
    let (till, charge_count) = (new::TillClient::new(caller.client()), fleet.card.charge_count());
    for result in charge_each_way(&till, fleet.cluster.request_id(), Some(200)).await {
        assert_refused(result, "unknown field `discount`");
    }
    assert_eq!(fleet.card.charge_count(), charge_count);
}

#[tokio::test(start_paused = true)]
async fn a_deployment_and_its_rollback_serve_each_call_with_its_new_field() {
    deploy_and_roll_back(false).await;
}

#[tokio::test(start_paused = true)]
async fn a_deployment_and_its_rollback_serve_each_call_with_a_shared_store() {
    deploy_and_roll_back(true).await;
}

#[tokio::test(start_paused = true)]
async fn each_client_finds_one_new_worker_among_many_and_repeats_no_request() {
    for has_store in [false, true] {
        let fleet = Fleet::new(has_store);
        let mut workers = fleet.start_old(20).await;
        workers.push(fleet.start(20, true).await);
        let caller = fleet.connect("web").await;

        let ids = Vec::from_iter((0..30).map(|_| fleet.cluster.request_id()));
        for client in [caller.client(), fleet.list_client(&workers), workers[0].client()] {
            let till = new::TillClient::new(client);
            for id in &ids {
                assert_eq!(charge_each_way(&till, *id, Some(200)).await.map(Result::unwrap), [300; 4]);
            }
        }
        fleet.assert_no_request_ran_twice();
    }
}

#[tokio::test(start_paused = true)]
async fn a_field_that_no_worker_knows_costs_one_attempt_after_the_first_call() {
    let fleet = Fleet::new(false);
    let workers = fleet.start_old(6).await;
    let till = new::TillClient::new(fleet.connect("web").await.client());
    let count_attempts = async || {
        let error = till.charge(order(Some(200))).await.unwrap_err();
        error.status().and_then(FailedAttempts::from_status).unwrap().count()
    };

    assert_eq!([count_attempts().await, count_attempts().await], [workers.len(), 1]);

    let _new = fleet.start(6, true).await;
    sleep(2 * SECOND).await;
    assert_eq!(till.charge(order(Some(200))).await.unwrap(), 300);
}

#[tokio::test(start_paused = true)]
async fn many_misspelled_names_do_not_reach_all_workers() {
    let fleet = Fleet::new(false);
    let workers = fleet.start_old(6).await;
    let client = fleet.connect("web").await.client();

    let mut attempts = Vec::new();
    for number in 0..20 {
        let arguments = format!(r#"{{"order":{{"cents":500,"typo{number}":1}}}}"#);
        let call = client.call("Till/charge", [rpcnet::Codec::JSON_PREFIX, arguments.as_bytes()].concat());
        attempts
            .push(call.await.unwrap_err().status().and_then(FailedAttempts::from_status).unwrap().count());
    }
    assert_eq!(attempts, [vec![workers.len(); 16], vec![3; 4]].concat());
}

#[tokio::test(start_paused = true)]
async fn a_retry_gets_its_recorded_response_after_a_rollback() {
    let fleet = Fleet::new(true);
    let _workers = fleet.start_old(2).await;
    let new_worker = fleet.start(2, true).await;

    let ids = [(); 3].map(|()| fleet.cluster.request_id());
    let first = fleet.connect("web").await.client();
    let (till, billing) = (new::TillClient::new(first.clone()), new::BillingClient::new(first));
    assert_eq!(till.charge_once(ids[0], order(Some(200))).await.unwrap(), 300);
    assert_eq!(billing.bill(ids[1], order(Some(200))).await.unwrap(), 300);
    new_worker.drain().await.unwrap();

    let second = fleet.connect("batch").await.client();
    let (till, billing) = (new::TillClient::new(second.clone()), new::BillingClient::new(second));
    assert_eq!(till.charge_once(ids[0], order(Some(200))).await.unwrap(), 300);
    assert_eq!(billing.bill(ids[1], order(Some(200))).await.unwrap(), 300);

    // An old worker cannot compare the values, so it must not claim that the request has not run.
    let other_value = till.charge_once(ids[0], order(Some(100))).await.unwrap_err();
    assert_eq!(other_value.executed(), Executed::Unknown);

    let store = fleet.cluster.store();
    let record_count = store.record_count();
    assert_refused(billing.bill(ids[2], order(Some(200))).await, "unknown field `discount`");
    assert_eq!(
        (store.record_count(), store.open_requests(), fleet.card.charge_count()),
        (record_count, 0, 2)
    );
}
