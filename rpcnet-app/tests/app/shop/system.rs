//! The seven processes of the shop in a test cluster, and their customers.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use axum::{body::Body, extract::ConnectInfo, http::Request};
use parking_lot::Mutex;
use rpcnet::{prelude::*, workspace::task};
use rpcnet_app::{
    App, AppBuilder,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep, sleep_until};
use tower::Service as _;

use super::{
    Fault, SECOND,
    faults::{Faulty, next},
    services::*,
    suggestions::{Cache, SuggestionsClient, SuggestionsServer},
    tracking::{Scanner, TrackingClient, TrackingServer},
};

const WORKERS: [&str; 6] = ["currency-1", "shipping-1", "payment-1", "checkout-1", "cache-1", "cache-2"];

/// As in `deploy/prometheus.yml`.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);

pub(super) struct Shop {
    cluster: TestCluster,
    apps: Mutex<BTreeMap<String, TestApp>>,
}

impl Shop {
    pub(super) async fn start(cluster: TestCluster) -> Self {
        let web = cluster.app("web").start(AppBuilder::join).await.unwrap();
        let shop = Self { cluster, apps: Mutex::new([("web".to_owned(), web)].into()) };

        for label in WORKERS {
            shop.start_worker(label.to_owned()).await;
        }
        shop.cluster.converged().await;
        shop
    }

    /// Starts the calls of the web tier.
    pub(super) fn open(&self) {
        let client = self.apps.lock()["web"].client();
        tokio::spawn(task::with_label("web".into(), serve_customers(client)));
    }

    /// Replaces the workers of these tiers, one by one.
    pub(super) async fn deploy(&self, tiers: &str) {
        for label in WORKERS {
            let (tier, number) = label.split_once('-').unwrap();
            if tiers.split(',').any(|deployed| deployed == tier) {
                self.start_worker(format!("{tier}-1{number}")).await;
                sleep(5 * SECOND).await;

                let old = self.apps.lock()[label].clone();
                old.drain().await.unwrap();
                self.apps.lock().remove(label);
            }
        }
    }

    pub(super) fn kill(&self, label: &str) {
        self.apps.lock().remove(label).unwrap().kill();
    }

    pub(super) fn stop_store(&self) {
        self.cluster.store().stop();
    }

    /// Prints each sample of each process as `sample ROUND LABEL SERIES VALUE`. All processes share the histograms of calls.
    pub(super) async fn print_metrics(&self) {
        let start = Instant::now();
        for round in 0.. {
            sleep_until(start + round * SCRAPE_INTERVAL).await;

            let apps = self.apps.lock().clone();
            for (label, app) in apps {
                let metrics = scrape(&app).await;
                for sample in metrics.lines().filter(|line| line.starts_with(char::is_alphabetic)) {
                    println!("sample {round} {label} {sample}");
                }
            }
        }
    }

    async fn start_worker(&self, label: String) {
        let tier = label.split_once('-').unwrap().0.to_owned();
        let settings = self.cluster.app(&label).store(&self.cluster.store());

        let app = settings.start(|settings| worker(settings, tier)).await.unwrap();
        self.apps.lock().insert(label, app);
    }
}

async fn worker(settings: AppBuilder, tier: String) -> rpcnet::Result<App> {
    let app = settings.bind().await?;
    let client = app.client();

    Ok(match tier.as_str() {
        "checkout" => app.service(CheckoutServer::new(Till {
            payment: PaymentClient::new(client.clone()),
            shipping: ShippingClient::new(client),
        })),
        "cache" => app.service(SuggestionsServer::new(Faulty(Cache::default()))).slots(
            "database",
            4,
            ["Suggestions/*"],
        ),
        "payment" => app.service(PaymentServer::new(Faulty(Cards::default()))),
        "shipping" => {
            let warehouse = Warehouse { currency: CurrencyClient::new(client), parcels: Default::default() };
            app.service(ShippingServer::new(Faulty(warehouse))).service(TrackingServer::new(Scanner))
        }
        _ if Fault::OtherVersion.is_planted() => {
            app.service(next::CurrencyServer::new(Faulty(Rates::default())))
        }
        _ => app.service(CurrencyServer::new(Faulty(Rates::default()))),
    })
}

async fn scrape(app: &TestApp) -> String {
    let local = ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1)));
    let request = Request::get("/metrics").header("host", "localhost").extension(local).body(String::new());

    let response = app.http().service().call(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let body = axum::body::to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
    String::from_utf8(body.to_vec()).unwrap()
}

async fn serve_customers(client: ResilientClient) {
    // Each tenth card is declined.
    let orders = repeat(&client, SECOND, async |client, number| {
        let cents = if number % 10 == 9 { 900_000 } else { 2_500 + u64::from(number) };
        let _ = CheckoutClient::new(client).place(Uuid::from_u128(u128::from(number) + 1), cents).await;
    });
    let suggestions = repeat(&client, SECOND, async |client, number| {
        let users = if Fault::Overload.is_planted() { 150 * number..150 * (number + 1) } else { 0..1 };
        for user in users {
            let suggestions = SuggestionsClient::new(client.clone());
            task::spawn(async move { suggestions.products(format!("user-{}", user + number % 100)).await });
        }
    });

    let polls = repeat(&client, 3 * SECOND, async |client, parcel| {
        let _ = TrackingClient::new(client).wait(parcel).await;
    });
    let subscriptions = repeat(&client, 10 * SECOND, async |client, _| {
        read_all(TrackingClient::new(client).follow(None).await.ok()).await;
    });
    let downloads = repeat(&client, 10 * SECOND, async |client, _| {
        read_all(TrackingClient::new(client).labels().await.ok()).await;
    });
    tokio::join!(orders, suggestions, polls, subscriptions, downloads);
}

/// Starts a call per `interval`, however long the earlier ones take.
async fn repeat<F>(client: &ResilientClient, interval: Duration, call: impl Fn(ResilientClient, u32) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    for number in 0.. {
        task::spawn(call(client.clone(), number));
        sleep(interval).await;
    }
}

async fn read_all(items: Option<Streaming<u32>>) {
    let Some(mut items) = items else { return };
    while items.next().await.is_some() {}
}
