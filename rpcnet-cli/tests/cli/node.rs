//! The program of the nodes that the tests start: a worker, possibly with a mistake, or a client.

use std::{
    env,
    io::{Read, Write},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use rpcnet::{Address, Executed, Reason, ServerBuilder, Status, prelude::*};
use rpcnet_cluster::{Security, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// Text that clears the screen, sets the window title, starts a new line, and reverses the rest.
pub(crate) const HOSTILE: &str = "\x1b[2J\x1b]0;x\x07\u{9b}1m\r\n\u{202e}";

static SCHEMA_READ: Notify = Notify::const_new();

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    customer_id: Uuid,
    item: String,
    count: u32,
    shipping: Shipping,
    follow_up: Option<Box<Order>>,
}

#[derive(Debug, Serialize, Deserialize)]
enum Shipping {
    Parcel { street: String },
    Pickup,
}

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum OrderError {
    #[error("{0} is sold out")]
    SoldOut(String),
}

/// Takes orders.
#[rpc_trait]
pub(crate) trait Orders {
    /// Places an order, and returns its number.
    async fn place(&self, request_id: Uuid, order: Order) -> Result<u64, OrderError>;

    /// Returns the name of the worker.
    #[rpc(read)]
    async fn worker(&self) -> rpcnet::Result<String>;

    #[rpc(read)]
    async fn double(&self, number: u128) -> rpcnet::Result<u128>;

    async fn hang(&self) -> rpcnet::Result<()>;

    /// Returns the metadata of the call.
    async fn metadata(&self, session: Uuid) -> rpcnet::Result<Vec<String>>;

    async fn scale(&self, factor: u64, numbers: Streaming<u64>) -> rpcnet::Result<Streaming<u64>>;

    async fn sum(&self, numbers: Streaming<u64>) -> rpcnet::Result<u64>;
}

#[rpc_trait(name = "Orders")]
trait NextOrders {
    #[rpc(read)]
    async fn double(&self, number: u128, offset: Option<u128>) -> rpcnet::Result<u128> {
        Ok(2 * number + offset.unwrap_or(0))
    }
}

impl NextOrders for () {}

#[rpc_trait]
trait Ticks {
    /// Counts forever.
    #[rpc(read, resume = "after")]
    async fn follow(&self, after: Option<(u64, String)>) -> rpcnet::Result<Streaming<(u64, String)>>;
}

#[rpc_trait]
pub(crate) trait Rooms {
    #[rpc(read, route = "room")]
    async fn host(&self, room: u32) -> rpcnet::Result<String> {
        Ok(format!("{room} at {}", env::var("RPCNET_LABEL")?))
    }

    async fn greet(&self) -> rpcnet::Result<()> {
        println!("hello");
        Ok(())
    }
}

impl Rooms for () {}

/// Has the label of its worker. The ticks of a call with a token have that instead.
struct Clock(String);

impl Ticks for Clock {
    async fn follow(&self, after: Option<(u64, String)>) -> rpcnet::Result<Streaming<(u64, String)>> {
        let label = Context::current().unwrap().metadata().get("authorization").unwrap_or(&self.0).to_owned();
        let (sender, ticks) = Streaming::channel(1);
        tokio::spawn(async move {
            let mut tick = after.map_or(0, |(tick, _)| tick + 1);
            while sender.send((tick, label.clone())).await.is_ok() {
                tick += 1;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        Ok(ticks)
    }
}

struct Desk {
    label: String,
    is_broken: bool,
    orders: AtomicU64,
}

impl Orders for Desk {
    async fn place(&self, _request_id: Uuid, order: Order) -> Result<u64, OrderError> {
        match order.count {
            0..100 => Ok(self.orders.fetch_add(1, Ordering::Relaxed) + 1),
            _ => Err(OrderError::SoldOut(order.item)),
        }
    }

    async fn worker(&self) -> rpcnet::Result<String> {
        if self.is_broken { Err("the database password is wrong".into()) } else { Ok(self.label.clone()) }
    }

    async fn double(&self, number: u128) -> rpcnet::Result<u128> {
        Ok(2 * number)
    }

    async fn hang(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }

    async fn metadata(&self, _session: Uuid) -> rpcnet::Result<Vec<String>> {
        let context = Context::current().unwrap();
        Ok(context.metadata().iter().map(|(name, value)| format!("{name}: {value}")).collect())
    }

    async fn scale(&self, factor: u64, numbers: Streaming<u64>) -> rpcnet::Result<Streaming<u64>> {
        Ok(numbers.try_map(move |number| Ok(number * factor)))
    }

    async fn sum(&self, mut numbers: Streaming<u64>) -> rpcnet::Result<u64> {
        let mut sum = 0;
        while let Some(number) = numbers.next().await {
            sum += number?;
        }
        Ok(sum)
    }
}

/// Prints the addresses of the node, and runs until its standard input is closed.
#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn as_child_process() {
    let Ok(kind) = env::var("TEST_NODE") else { return };
    let label = env::var("RPCNET_LABEL").unwrap();
    if let Some(fault) = kind.strip_prefix("tier ") {
        return Box::pin(crate::tier::run(fault, wait_for_end_of_test())).await;
    }
    if let Some(kind) = kind.strip_prefix("jobs") {
        return Box::pin(crate::requests::run(kind, wait_for_end_of_test())).await;
    }
    if let Some(kind) = kind.strip_prefix("shop") {
        return Box::pin(crate::on_call::run(kind, wait_for_end_of_test())).await;
    }
    if kind.ends_with("app") {
        return Box::pin(run_app(label, kind == "starting app")).await;
    }

    let security = Security::from_file(env::var("RPCNET_SECURITY").unwrap()).unwrap();
    let node = ClusterMembership::builder()
        .cluster_name("rpcnet")
        .label(&label)
        .security(&security)
        .seeds(env::var("RPCNET_SEEDS").ok());

    let (node, rpc_addr) = if let Some(selector) = kind.strip_prefix("client ") {
        let node = node.join().await.unwrap();
        let client = ResilientClient::new(WorkerRegistry::new(&node, LoadBalancing::RoundRobin));
        tokio::spawn(call_forever(OrdersClient::new(client.select(selector).unwrap())));
        (node, "none".to_owned())
    } else {
        let mut server = server(&kind, label, &security).bind("127.0.0.1:0").await.unwrap();
        let rpc_addr = server.local_addr();

        let node = match &*kind {
            "no advertise" => node.tag("role", "shop"),
            "starting until its schema is read" | "starting until its schema is denied" => {
                node.starting(true).advertise(&rpc_addr)
            }
            "padded tag" => node.tag("role", "shop ").advertise(&rpc_addr),
            "http port" => {
                node.tag("role", "shop").advertise(serve_bytes(b"HTTP/1.1 400 Bad Request\r\n\r\n"))
            }
            _ if kind.starts_with("unreachable ") => {
                let service = kind.trim_start_matches("unreachable ");
                node.tag(rpcnet_cluster::membership::SERVICES_TAG, service).advertise(serve_bytes(b""))
            }
            _ => node.tag("role", "shop").advertise(&rpc_addr),
        };
        let node = node.join().await.unwrap();

        if !kind.ends_with("without status") {
            node.serve_status(&mut server).unwrap();
        }
        tokio::spawn(server.serve());
        tokio::spawn(end_start_after_schema_read(node.clone()));
        (node, rpc_addr.to_string())
    };

    node.joined().await;
    println!("\nlistening {} {rpc_addr}", node.local_addr());
    wait_for_end_of_test().await;
}

async fn run_app(label: String, is_starting: bool) {
    let app = rpcnet_app::App::from_env().unwrap().bind().await.unwrap();
    println!("\nlistening {} {}", app.node().local_addr(), app.server().unwrap().local_addr());
    if is_starting {
        return wait_for_end_of_test().await;
    }

    let app = app.service(OrdersServer::new(Desk { label, is_broken: false, orders: AtomicU64::new(0) }));
    app.allow("*", ["spiffe://prod/clients/*"]).run_until(wait_for_end_of_test()).await.unwrap();
}

async fn end_start_after_schema_read(node: ClusterMembership) {
    SCHEMA_READ.notified().await;
    node.remove_tag(rpcnet_cluster::membership::DRAINING_TAG).await;
}

async fn wait_for_end_of_test() {
    tokio::task::spawn_blocking(|| std::io::stdin().read(&mut [0])).await.unwrap().unwrap();
}

fn server(kind: &str, label: String, security: &Security) -> ServerBuilder {
    let ticks = TicksServer::new(Clock(label.clone()));
    let desk = OrdersServer::new(Desk { label, is_broken: kind == "broken", orders: AtomicU64::new(0) });
    let limits = rpcnet::CacheLimits::with_window(Duration::from_secs(300));
    let secured = Server::builder().transport(security.tls()).cache_limits(limits);

    match kind {
        "plaintext" => Server::builder().service(desk),
        "no service" | "no service without status" => secured.serve_schema(),
        "next version" => secured.serve_schema().service(NextOrdersServer::new(())),
        "clock with tokens" => {
            secured.serve_schema().service(ticks).layer(rpcnet::layer::AuthorizeLayer::new(|request| {
                request.set_credentials_lifetime(Duration::from_millis(300));
                Ok(())
            }))
        }
        "starting until its schema is read" | "starting until its schema is denied" => {
            let is_denied = kind.ends_with("denied");
            secured.serve_schema().service(desk).layer(rpcnet::layer::AuthorizeLayer::new(move |request| {
                if request.method() == rpcnet::schema::Schema::METHOD {
                    SCHEMA_READ.notify_one();
                    if is_denied {
                        return Err(Status::new(Reason::PermissionDenied, Executed::No, "private"));
                    }
                }
                Ok(())
            }))
        }
        "rooms" | "rooms without status" => secured.serve_schema().service(RoomsServer::new(())),
        "clock" => secured.serve_schema().service(ticks),
        "bare without status" => secured.service(desk),
        "denies all" => secured.serve_schema().service(desk).allow("*", ["spiffe://prod/client/*"]),
        "denies orders" => secured
            .serve_schema()
            .service(desk)
            .allow("Orders/*", ["spiffe://prod/client/*"])
            .allow("rpcnet/*", ["spiffe://prod/clients/*"]),
        _ => secured.serve_schema().service(desk).allow("*", ["spiffe://prod/clients/*"]),
    }
}

async fn call_forever(orders: OrdersClient<ResilientClient>) {
    loop {
        let _ = orders.worker().await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Starts a server that responds to the first bytes of each connection with `response`.
pub(crate) fn serve_bytes(response: &'static [u8]) -> Address {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let _ = stream.read(&mut [0; 4_096]).and_then(|_| stream.write_all(response));
                std::io::copy(&mut stream, &mut std::io::sink())
            });
        }
    });
    address.into()
}
