//! A front starts an order, and asks for its status.

use rpcnet::{RequestStatus, layer::AuthorizeLayer};
use tokio::{task::JoinSet, time::timeout};

use super::*;

type Status = RequestStatus<u64, ShopError>;

fn open_at(step: &str) -> Status {
    RequestStatus::Open { step: Some(step.to_owned()) }
}

impl Shop {
    fn front(&self) -> CheckoutClient<ResilientClient> {
        CheckoutClient::new(self.client.clone())
    }

    async fn status(&self) -> Status {
        self.front().status().place(ID).await.unwrap()
    }
}

async fn slow_order(ctx: Context, tiers: Tiers, cents: u64) -> Outcome {
    ctx.run_infallible_step("check", async |_| sleep(30 * SECOND).await).await?;
    plain_order(ctx, tiers, cents).await
}

#[tokio::test(start_paused = true)]
async fn a_start_returns_at_once_and_the_order_finishes_after_a_kill_without_its_caller() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;

    timeout(SECOND, shop.front().start().place(ID, 5)).await.unwrap().unwrap();
    sleep(SECOND).await;
    assert_eq!(shop.status().await, open_at("check"));

    shop.deploy(slow_order).await;
    shop.assert_finishes().await;
    assert_eq!(shop.status().await, RequestStatus::Finished(Ok(5)));
}

#[tokio::test(start_paused = true)]
async fn a_status_starts_nothing_and_does_not_make_the_first_call_a_retry() {
    let mut shop = Shop::start().await;
    shop.deploy(plain_order).await;

    assert_eq!(shop.status().await, RequestStatus::Unknown);
    let waiting = timeout(SECOND, shop.front().status_within(MINUTE).place(ID)).await;
    assert_eq!(waiting.unwrap().unwrap(), RequestStatus::Unknown);
    assert_eq!((shop.runs(), shop.store.record_count()), (0, 0));

    // A marked retry of this age would be refused.
    sleep(10 * MINUTE).await;
    assert_eq!(shop.place(5).await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_start_and_a_call_with_one_id_are_one_request_in_each_of_its_states() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;
    let (front, other_front) = (shop.front(), CheckoutClient::new(shop.backend.client()));

    let patient = front.with(CallOptions::new().timeout(MINUTE));
    let start_during_call = async {
        sleep(SECOND).await;
        timeout(SECOND, other_front.start().place(ID, 5)).await.unwrap().unwrap();
        assert_eq!(
            other_front.start().place(ID, 6).await.unwrap_err().reason(),
            Some(Reason::RequestIdReused)
        );
    };
    assert_eq!(tokio::join!(patient.place(ID, 5), start_during_call).0.unwrap(), 5);
    front.start().place(ID, 5).await.unwrap();

    for front in [&front, &front, &other_front] {
        timeout(SECOND, front.start().place(OTHER_ID, 7)).await.unwrap().unwrap();
    }
    assert_eq!(front.start().place(OTHER_ID, 8).await.unwrap_err().reason(), Some(Reason::RequestIdReused));
    assert_eq!(patient.place(OTHER_ID, 7).await.unwrap(), 7);

    shop.assert_books(&[5, 7], 2);
    assert_eq!(shop.runs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_start_fails_while_the_store_is_down_and_its_repeat_stores_the_order() {
    let mut shop = Shop::start().await;
    shop.deploy(plain_order).await;

    shop.store.stop();
    shop.front().start().place(ID, 5).await.unwrap_err();
    shop.front().status().place(ID).await.unwrap_err();

    shop.store.start();
    sleep(5 * SECOND).await;
    assert_eq!((shop.status().await, shop.runs()), (RequestStatus::Unknown, 0));

    shop.front().start().place(ID, 5).await.unwrap();
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_status_shows_the_failed_step_a_refusal_and_a_cancel() {
    let (mut shop, requests) = Shop::secured_with_open_order().await;
    assert_eq!(shop.status().await, open_at("ship"));

    let cancel = async {
        sleep(SECOND).await;
        requests.cancel(ID).await.unwrap();
    };
    let front = shop.front();
    let waiting = timeout(2 * SECOND, front.status_within(MINUTE).place(ID));
    assert_eq!(tokio::join!(waiting, cancel).0.unwrap().unwrap(), RequestStatus::Cancelled);
    front.start().place(ID, 5).await.unwrap();

    shop.deploy(|ctx, _, _| async move { Err(ctx.final_error(ShopError::Declined)) }).await;
    front.start().place(OTHER_ID, 5).await.unwrap();
    let status = front.status_within(SECOND).place(OTHER_ID).await.unwrap();
    assert_eq!(status, RequestStatus::Finished(Err(ShopError::Declined)));
}

#[tokio::test(start_paused = true)]
async fn a_status_waits_until_the_result_the_end_of_its_wait_its_deadline_or_a_drain() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;
    shop.add_checkout(slow_order).await;
    let (front, started_at) = (shop.front(), Instant::now());
    let assert_at = |seconds: u64| assert_eq!((started_at.elapsed() + SECOND / 2).as_secs(), seconds);
    front.start().place(ID, 5).await.unwrap();

    assert_eq!(front.status_within(12 * SECOND).place(ID).await.unwrap(), open_at("check"));
    assert_at(12);

    let hurried = front.with(CallOptions::new().timeout(3 * SECOND));
    assert_eq!(hurried.status_within(HOUR).place(ID).await.unwrap(), open_at("check"));
    assert_at(15);

    assert_eq!(front.status_within(Duration::MAX).place(ID).await.unwrap(), RequestStatus::Finished(Ok(5)));
    assert!(started_at.elapsed() < 31 * SECOND);

    shop.deploy(slow_order).await;
    front.start().place(OTHER_ID, 5).await.unwrap();
    let drain = async {
        sleep(SECOND).await;
        shop.checkouts.last().unwrap().drain().await.unwrap()
    };
    assert_eq!(tokio::join!(front.status_within(HOUR).place(OTHER_ID), drain).0.unwrap(), open_at("check"));
}

#[tokio::test(start_paused = true)]
async fn a_caller_sees_only_its_own_requests_and_only_under_the_rule_of_the_method() {
    let (shop, _) = Shop::secured_with_open_order().await;

    let other = CheckoutClient::new(shop.client_as("spiffe://shop/other").await);
    assert_eq!(other.status().place(ID).await.unwrap(), RequestStatus::Unknown);

    let script = Script(Box::new(|_, cents| Box::pin(async move { Ok(cents) })));
    let names = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&names);
    let layer = AuthorizeLayer::new(move |request| {
        seen.lock().push((request.method().to_owned(), request.is_query()));
        Ok(())
    });
    let server = Server::builder().service(CheckoutServer::new(script)).layer(layer);
    let server = server.allow("Checkout/place", [CUSTOMER]).in_process().unwrap();
    let as_caller = |name| {
        CheckoutClient::new(server.clone())
            .with(CallOptions::new().on_behalf_of(&rpcnet::Identity::new(name)))
    };

    let stranger = as_caller(MONITOR);
    assert_eq!(stranger.start().place(ID, 5).await.unwrap_err().reason(), Some(Reason::PermissionDenied));
    assert_eq!(stranger.status().place(ID).await.unwrap_err().reason(), Some(Reason::PermissionDenied));

    as_caller(CUSTOMER).start().place(ID, 5).await.unwrap();
    as_caller(CUSTOMER).status().place(ID).await.unwrap();
    assert_eq!(*names.lock(), [false, true].map(|is_query| ("Checkout/place".to_owned(), is_query)));
}

mod keyed {
    use super::*;

    #[rpc_trait]
    pub(super) trait Checkout {
        async fn place(&self, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    }

    impl Checkout for Services {
        async fn place(&self, id: Uuid, cents: u64) -> Outcome {
            self.charge(id, cents).await
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_method_is_not_durable_starts_nothing_and_one_that_is_gets_the_calls() {
    let mut shop = Shop::start().await;
    let service = keyed::CheckoutServer::new(shop.services.clone());
    shop.add_service(|_| service).await;

    let errors = [
        shop.front().start().place(ID, 5).await.unwrap_err(),
        shop.front().status().place(ID).await.unwrap_err(),
    ];
    for error in errors {
        assert_contains(&error, &["Checkout/place", "RpcNet 0.3", "#[rpc(durable)]"]);
        assert!(matches!(error, CallError::Status(status) if status.executed() == Executed::No));
    }
    shop.assert_books(&[], 0);

    shop.add_checkout(plain_order).await;
    for number in 1..=10 {
        let id = Uuid::from_u128(number);
        shop.front().start().place(id, 5).await.unwrap();
        assert_eq!(
            shop.front().status_within(SECOND).place(id).await.unwrap(),
            RequestStatus::Finished(Ok(5))
        );
    }
    shop.assert_books(&[5; 10], 10);
}

#[tokio::test(start_paused = true)]
async fn workers_without_a_store_find_each_request_also_after_others_have_joined() {
    let mut shop = Shop::start().await;
    let ids = Vec::from_iter((1..=20).map(Uuid::from_u128));

    for worker in 0..4 {
        let script = shop.script(|_, _, cents| async move { Ok(cents) });
        let app = shop.cluster.app(&format!("checkout-{worker}"));
        shop.checkouts.push(start_app(app, |tiers| CheckoutServer::new(script(tiers))).await);
        shop.cluster.converged().await;

        for id in &ids[worker * 5..][..5] {
            assert_eq!(shop.front().status().place(*id).await.unwrap(), RequestStatus::Unknown);
            shop.front().start().place(*id, 5).await.unwrap();
        }
    }

    let other_front = CheckoutClient::new(shop.backend.client());
    for id in ids {
        for front in [&other_front, &shop.front()] {
            assert_eq!(front.status_within(SECOND).place(id).await.unwrap(), RequestStatus::Finished(Ok(5)));
            assert_eq!(front.place(id, 5).await.unwrap(), 5);
        }
    }
    assert_eq!(shop.runs(), 20);
}

#[rpc_trait]
trait Payouts {
    #[rpc(durable)]
    async fn pay_all(&self, ctx: Context, request_id: Uuid, count: u64) -> rpcnet::Result<Vec<Uuid>>;
    #[rpc(durable)]
    async fn pay(&self, ctx: Context, request_id: Uuid, account: u64) -> rpcnet::Result<u64>;
    #[rpc(durable)]
    async fn count_paid(&self, ctx: Context, request_id: Uuid, ids: Vec<Uuid>) -> rpcnet::Result<usize>;
}

const BROKEN_ACCOUNT: u64 = 12;

struct Treasury {
    bank: Tiers,
    payouts: PayoutsClient<ResilientClient>,
}

impl Payouts for Treasury {
    async fn pay_all(&self, ctx: Context, _: Uuid, count: u64) -> rpcnet::Result<Vec<Uuid>> {
        let mut ids = Vec::new();
        for account in 1..=count {
            let start = async |id| self.payouts.start().pay(id, account).await.map(|()| id);
            ids.push(ctx.run_step(&format!("account {account}"), start).await?);
            sleep(SECOND / 100).await;
        }
        Ok(ids)
    }

    async fn pay(&self, ctx: Context, _: Uuid, account: u64) -> rpcnet::Result<u64> {
        if account == BROKEN_ACCOUNT {
            return Err(AppError::msg("the account is broken"));
        }
        sleep(SECOND / 2).await;
        Ok(ctx.run_step("transfer", |id| self.bank.charge(id, account)).await?)
    }

    async fn count_paid(&self, ctx: Context, _: Uuid, ids: Vec<Uuid>) -> rpcnet::Result<usize> {
        let count = async |_| {
            let mut paid = 0;
            for id in ids {
                paid +=
                    usize::from(matches!(self.payouts.status().pay(id).await?, RequestStatus::Finished(_)));
            }
            Ok::<_, CallError>(paid)
        };
        Ok(ctx.run_step("count", count).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn a_payout_that_starts_400_requests_pays_399_while_one_account_is_broken_through_a_kill() {
    let mut shop = Shop::secured().await;
    let deploy = async |shop: &mut Shop| {
        shop.kill();
        let wire = |settings: AppBuilder| async move {
            let app = settings.with_server(|server| server.allow_steps([WORKER])).bind().await?;
            let treasury = Treasury {
                bank: BackendClient::new(app.client()),
                payouts: PayoutsClient::new(app.client()),
            };
            rpcnet::Result::<_>::Ok(app.service(PayoutsServer::new(treasury)).allow("*", ["spiffe://shop/*"]))
        };
        let app = shop.next_checkout().identity(WORKER).start(|settings| Box::pin(wire(settings))).await;
        shop.checkouts.push(app.unwrap());
        shop.cluster.converged().await;
    };
    deploy(&mut shop).await;

    let payouts = PayoutsClient::new(shop.client.clone());
    payouts.start().pay_all(ID, 400).await.unwrap();
    sleep(2 * SECOND).await;
    assert!((1..399).contains(&shop.services.0.lock().charges.len()));
    deploy(&mut shop).await;

    let RequestStatus::Finished(Ok(ids)) = payouts.status_within(MINUTE).pay_all(ID).await.unwrap() else {
        panic!()
    };
    sleep(10 * SECOND).await;

    shop.services.0.lock().charges.sort_unstable();
    shop.assert_books(&Vec::from_iter((1..=400).filter(|account| *account != BROKEN_ACCOUNT)), 0);
    assert_eq!(shop.store.open_requests(), 1);

    // The requests of steps belong to the steps.
    assert!(matches!(payouts.status().pay(ids[0]).await.unwrap(), RequestStatus::Unknown));
    assert_eq!(payouts.count_paid(OTHER_ID, ids).await.unwrap(), 399);
}

#[tokio::test(start_paused = true)]
async fn orders_that_wait_for_a_slow_provider_and_their_status_calls_delay_no_start() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;

    let mut buyers = JoinSet::new();
    for number in 1..=200 {
        let (front, id) = (shop.front(), Uuid::from_u128(number));
        timeout(SECOND / 10, front.start().place(id, 5)).await.unwrap().unwrap();
        buyers.spawn(async move { front.status_within(MINUTE).place(id).await.unwrap() });
    }
    assert_eq!(buyers.join_all().await, vec![RequestStatus::Finished(Ok(5)); 200]);
}

#[tokio::test(start_paused = true)]
async fn more_waiting_buyers_than_a_connection_has_calls_leave_room_for_new_orders() {
    let mut shop = Shop::start().await;
    shop.deploy(slow_order).await;
    shop.front().start().place(ID, 5).await.unwrap();

    let mut buyers = JoinSet::new();
    for _ in 0..rpcnet::Limits::default().calls_max + 100 {
        let front = shop.front();
        buyers.spawn(async move { front.status_within(MINUTE).place(ID).await.unwrap() });
    }
    sleep(SECOND / 10).await;

    timeout(SECOND, shop.front().start().place(OTHER_ID, 5)).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_start_does_not_run_again_what_a_worker_without_it_has_in_its_own_records() {
    let mut shop = Shop::start().await;
    let service = keyed::CheckoutServer::new(shop.services.clone());
    shop.checkouts.push(start_app(shop.cluster.app("old"), |_| service).await);
    shop.cluster.converged().await;

    let ids = Vec::from_iter((1..=10).map(Uuid::from_u128));
    for id in &ids {
        shop.front().place(*id, 5).await.unwrap();
    }
    shop.add_checkout(plain_order).await;

    for id in ids {
        CheckoutClient::new(shop.backend.client()).start().place(id, 5).await.unwrap_err();
    }
    assert_eq!(shop.runs(), 0);
}
