//! Calls of all kinds between two versions, over a connection and in a cluster.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet::{
    CallInvoker, InProcessChannel, Reason, Request, Response, Status, prelude::*, store::RedbStore,
};
use rpcnet_cluster::{ResilientClient, testkit::TestCluster};
use tempfile::TempDir;

use crate::test_server::TestServer;

/// Counts the payments.
#[derive(Clone, Default)]
struct Shop(Arc<AtomicU32>);

/// Defines a version of the service for the types of a module.
macro_rules! version {
    ($module:ident { $($item:item)* }) => {
        mod $module {
            use super::*;

            messages! { $($item)* }

            pub(super) fn order() -> Order {
                serde_json::from_str(r#"{"count":2,"price":9,"states":["Paid"]}"#).unwrap()
            }

            #[rpc_trait]
            pub(super) trait Orders {
                #[rpc(read, hedge)]
                async fn echo(&self, order: Order) -> Result<Order, Order>;
                async fn last_state(&self) -> Result<State, ()>;
                async fn forward(&self, orders: Streaming<Order>, options: serde_json::Value) -> Result<Streaming<Order>, ()>;
                async fn pay(&self, request_id: Uuid, succeeds: bool) -> Result<Order, Order>;
            }

            impl Orders for Shop {
                async fn echo(&self, received: Order) -> Result<Order, Order> {
                    if received == order() { Ok(received) } else { Err(received) }
                }

                async fn last_state(&self) -> Result<State, ()> {
                    Ok(serde_json::from_str(r#""Lost""#).unwrap_or(State::Open))
                }

                async fn forward(&self, orders: Streaming<Order>, _: serde_json::Value) -> Result<Streaming<Order>, ()> {
                    Ok(orders.try_map(|received| Ok(Order { count: received.count + 1, ..received })))
                }

                async fn pay(&self, _: Uuid, succeeds: bool) -> Result<Order, Order> {
                    self.0.fetch_add(1, Relaxed);
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    if succeeds { Ok(order()) } else { Err(order()) }
                }
            }

            pub(super) async fn assert_calls_work(channel: impl CallInvoker) {
                let (orders, larger) = (OrdersClient::new(channel), Order { count: 3, ..order() });
                assert_eq!(orders.echo(order()).await.unwrap(), order());
                assert!(matches!(orders.echo(larger.clone()).await, Err(CallError::App(error)) if error == larger));
                let mut items = orders.forward(Streaming::iter(vec![order(); 50]), 1.into()).await.unwrap();
                for _ in 0..50 {
                    assert_eq!(items.next().await.unwrap().unwrap(), larger);
                }
                assert!(items.next().await.is_none());
            }

            /// Makes two keyed calls, always with the same ids.
            pub(super) async fn assert_payments(channel: &impl CallInvoker) {
                let orders = OrdersClient::new(channel.clone());
                let (paid, declined) = tokio::join!(orders.pay(Uuid::from_u128(1), true), orders.pay(Uuid::from_u128(2), false));
                assert_eq!(paid.unwrap(), order());
                assert!(matches!(declined, Err(CallError::App(error)) if error == order()));
            }
        }
    };
}

// Each version would decode the bincode of the other one without an error, as a wrong value.
version!(v1 {
    pub(super) struct Order { count: u8, price: u8, states: Vec<State> }
    pub(super) enum State { Open, Paid }
});
version!(v2 {
    pub(super) struct Order { pub(super) price: u16, pub(super) count: u8, pub(super) states: Vec<State> }
    pub(super) enum State { Paid, Open, Lost }
});

async fn serve(service: impl rpcnet::Service) -> (TestServer, Channel) {
    let server = TestServer::with_settings(|server| server.service(service)).await;
    let channel = Channel::builder(server.addr).transport(server.client_host.clone()).connect_lazy();
    (server, channel)
}

#[tokio::test(start_paused = true)]
async fn clients_of_both_versions_share_a_connection_to_a_server_of_either_version() {
    let shop = Shop::default();
    for (_server, channel) in
        [serve(v1::OrdersServer::new(shop.clone())).await, serve(v2::OrdersServer::new(shop.clone())).await]
    {
        let layered = channel.clone().layer(tower::ServiceBuilder::new().concurrency_limit(2));
        tokio::join!(v1::assert_calls_work(channel.clone()), v2::assert_calls_work(layered));
        // The second client attaches to the running requests. In the second round, both get the recorded responses.
        for _ in 0..2 {
            tokio::join!(v1::assert_payments(&channel), v2::assert_payments(&channel));
        }
        assert_eq!(shop.0.swap(0, Relaxed), 2);
    }
}

#[tokio::test]
async fn a_server_of_another_version_replays_a_stored_response() {
    let (shop, directory) = (Shop::default(), TempDir::new().unwrap());
    let store = RedbStore::open(directory.path().join("records"), rpcnet::CacheLimits::default()).unwrap();
    let old = Server::builder().store(store.clone()).service(v1::OrdersServer::new(shop.clone()));
    let new = Server::builder().store(store).service(v2::OrdersServer::new(shop.clone()));
    for server in [old, new] {
        let channel = server.in_process().unwrap();
        v1::assert_payments(&channel).await;
        v2::assert_payments(&channel).await;
    }
    assert_eq!(shop.0.load(Relaxed), 2);
}

#[tokio::test]
async fn errors_name_the_difference_and_the_versions() {
    let new_client =
        v2::OrdersClient::new(InProcessChannel::new(v1::OrdersServer::new(Shop::default())).unwrap());
    let error =
        new_client.echo(v2::Order { states: vec![v2::State::Lost], ..v2::order() }).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::IncompatibleMethod), Executed::No));
    // The fingerprints must stay the same in later releases of RpcNet. Otherwise calls between two releases use JSON.
    assert_eq!(
        error.status().unwrap().message(),
        "Orders/echo: incompatible method: unknown variant `Lost`, expected `Open` or `Paid` in `State` at `order.states[0].Lost`; \
         the server's version is `echo(order: Order) -> Result<Order, Order>` (fingerprint 4a1a263c); \
         the client's is `echo(order: Order) -> Result<Order, Order>` (fingerprint 9bd242d0); \
         compare the versions of both ends with `rpcnet schema check`"
    );
    let error = new_client.echo(v2::Order { price: 300, ..v2::order() }).await.unwrap_err();
    assert!(format!("{error:?}").contains("`300`, expected u8 in `Order` at `order.price`"), "{error:?}");

    let old_client =
        v1::OrdersClient::new(InProcessChannel::new(v2::OrdersServer::new(Shop::default())).unwrap());
    let error = old_client.last_state().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableResponse), Executed::Yes));
    assert!(format!("{error:?}").contains("unknown variant `Lost`"), "{error:?}");
}

#[tokio::test]
async fn bincode_of_another_version_is_rejected() {
    /// Passes calls on without their types.
    #[derive(Clone)]
    struct Proxy(InProcessChannel);
    impl CallInvoker for Proxy {
        async fn invoke(&self, request: Request) -> Result<Response, Status> {
            self.0.invoke(Request { layout: None, ..request }).await
        }
    }
    let orders =
        v1::OrdersClient::new(Proxy(InProcessChannel::new(v2::OrdersServer::new(Shop::default())).unwrap()));
    assert_eq!(orders.echo(v1::order()).await.unwrap_err().reason(), Some(Reason::IncompatibleMethod));
    // The arguments of this method are always JSON, but its items are not.
    let mut items = orders.forward(Streaming::iter([v1::order()]), 1.into()).await.unwrap();
    assert_eq!(items.next().await.unwrap().unwrap_err().reason(), Reason::IncompatibleMethod);
}

#[tokio::test]
#[expect(clippy::too_many_arguments, reason = "the subject of the test")]
async fn more_than_16_arguments_are_matched_by_name() {
    macro_rules! report {
        ($name:ident: $($argument:ident)*) => {
            #[rpc_trait(name = "Report")]
            trait $name {
                async fn list(&self, $($argument: u8),*) -> rpcnet::Result<Vec<u8>> {
                    Ok(vec![$($argument),*])
                }
            }
            impl $name for Shop {}
        };
    }
    report!(Long: a b c d e f g h i j k l m n o p q r);
    report!(Short: q b c d e f g h i j k l m n o p a);
    report!(Sorted: a b c d e f g h i j k l m n o p q);
    let sorted = SortedClient::new(InProcessChannel::new(ShortServer::new(Shop::default())).unwrap());
    let list = sorted.list(17, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 1).await.unwrap();
    assert_eq!(list, Vec::from_iter(1..=17));
    let long = LongClient::new(InProcessChannel::new(ShortServer::new(Shop::default())).unwrap());
    let error = long.list(17, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 1, 0).await.unwrap_err();
    assert!(error.to_string().contains("unknown argument `r`"), "{error}");
    let short = ShortClient::new(InProcessChannel::new(LongServer::new(Shop::default())).unwrap());
    let error = short.list(1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17).await.unwrap_err();
    assert!(error.to_string().contains("missing argument `r`"), "{error}");
    assert_eq!(
        rpcnet::schema::Schema::of::<LongClient>().services["Report"].methods["list"].arguments[17].name,
        "r"
    );
}

#[tokio::test(start_paused = true)]
async fn retries_and_hedges_move_between_workers_of_both_versions() {
    for (kills_worker, slow) in [(false, 0), (false, 1), (true, 0), (true, 1)] {
        let (cluster, shop) = (TestCluster::new(1), Shop::default());
        let caller = cluster.node("caller").start().await;
        let workers = [
            cluster
                .node("old")
                .serve(|server| server.service(v1::OrdersServer::new(shop.clone())))
                .start()
                .await,
            cluster
                .node("new")
                .serve(|server| server.service(v2::OrdersServer::new(shop.clone())))
                .start()
                .await,
        ];
        cluster.converged().await;
        let client = ResilientClient::new(caller.registry());
        // Hedging needs the durations of earlier calls.
        for _ in 0..30 {
            tokio::join!(v1::assert_calls_work(client.clone()), v2::assert_calls_work(client.clone()));
        }
        tokio::join!(v1::assert_payments(&client), v2::assert_payments(&client));
        assert_eq!(shop.0.load(Relaxed), 2);

        if kills_worker {
            workers[slow].kill();
        } else {
            workers[slow].pause();
        }
        let (old, new) = (v1::OrdersClient::new(client.clone()), v2::OrdersClient::new(client));
        let started_at = tokio::time::Instant::now();
        let (a, b, c, d) = tokio::join!(
            old.echo(v1::order()),
            old.echo(v1::order()),
            new.echo(v2::order()),
            new.echo(v2::order())
        );
        assert_eq!(
            (a.unwrap(), b.unwrap(), c.unwrap(), d.unwrap()),
            (v1::order(), v1::order(), v2::order(), v2::order())
        );
        assert!(started_at.elapsed() < Duration::from_secs(1), "no call waits for the failure detector");
    }
}
