//! The measured calls.
//!
//! The client and the servers have real sockets, but take turns on one thread in virtual time. Each read and write therefore contains
//! the same calls in each run.

use std::{fmt, future::pending, hint::black_box, time::Duration};

use bytes::Bytes;
use rpcnet::{CallInvoker, Channel, Server, prelude::*};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};
use tokio::{
    runtime::{Builder, Runtime},
    task::JoinSet,
};
use uuid::Uuid;

use crate::BoxError;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Workload {
    /// Echoes of a small struct, through `App` to three workers
    Small,
    /// The same with new request ids
    Keyed,
    /// The same at new workers, so that each call asks other ones for its record
    Handover,
    /// Echoes of that struct on a plain channel
    Plain,
    /// That struct as the item of a response stream, on a plain channel
    Item,
    /// Echoes of 1 MiB on a plain channel
    Large,
}

const WORKERS: usize = 3;

/// The virtual time of a turn.
const TURN: Duration = Duration::from_millis(1);

/// The same while the cluster only gossips.
const IDLE_TURN: Duration = Duration::from_millis(100);

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    sku: String,
    quantity: u32,
    cents: u64,
}

#[rpc_trait]
trait Shop {
    async fn line(&self, line: Line) -> rpcnet::Result<Line>;

    async fn keyed(&self, request_id: Uuid, line: Line) -> rpcnet::Result<Line>;

    async fn lines(&self, line: Line, count: u32) -> rpcnet::Result<Streaming<Line>>;

    async fn image(&self, image: Bytes) -> rpcnet::Result<Bytes>;
}

struct Echo;

impl Shop for Echo {
    async fn line(&self, line: Line) -> rpcnet::Result<Line> {
        Ok(line)
    }

    async fn keyed(&self, _request_id: Uuid, line: Line) -> rpcnet::Result<Line> {
        Ok(line)
    }

    async fn lines(&self, line: Line, count: u32) -> rpcnet::Result<Streaming<Line>> {
        Ok(Streaming::iter(std::iter::repeat_n(line, count as usize)))
    }

    async fn image(&self, image: Bytes) -> rpcnet::Result<Bytes> {
        Ok(image)
    }
}

impl Workload {
    pub(crate) fn measured_calls(self) -> u32 {
        let (callers, calls) = self.callers_and_calls();
        callers * calls
    }

    fn callers_and_calls(self) -> (u32, u32) {
        match self {
            Self::Small | Self::Keyed | Self::Handover | Self::Plain => (64, 20),
            Self::Item => (1, 10_000),
            Self::Large => (1, 10),
        }
    }

    /// Calls take other paths to new workers: during slow start, and keyed ones for the lifetime of a record.
    fn cluster_age(self) -> Duration {
        Duration::from_secs(if self == Self::Keyed { 400 } else { 15 })
    }

    pub(crate) fn run(self) -> Result<(), BoxError> {
        fastrand::seed(1);
        let folder = tempfile::tempdir()?;
        let sides = Sides { client: runtime()?, server: runtime()? };

        if matches!(self, Self::Small | Self::Keyed | Self::Handover) {
            return self
                .warm_up_and_measure(&sides, ShopClient::new(sides.start_cluster(self.cluster_age())?));
        }

        // The buffers of a TCP socket grow with its speed in real time.
        let address = format!("unix:{}", folder.path().join("socket").display());
        let server = Server::builder()
            .cache_limits(rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300)));
        let server = server.service(ShopServer::new(Echo)).bind(address.clone());
        sides.server.spawn(sides.server.block_on(server)?.serve());

        let channel = sides.complete(&sides.client, Channel::connect(address))??;
        self.warm_up_and_measure(&sides, ShopClient::new(channel))
    }

    fn warm_up_and_measure(
        self,
        sides: &Sides,
        client: ShopClient<impl CallInvoker>,
    ) -> Result<(), BoxError> {
        let image = Bytes::from(vec![1; 1 << 20]);
        sides.complete(&sides.client, self.run_callers(client.clone(), image.clone()))??;

        let calls = sides.client.spawn(self.run_callers(client, image));
        while !calls.is_finished() {
            measured_client_turn(sides);
            measured_server_turn(sides);
        }
        sides.client.block_on(calls)?
    }

    async fn run_callers(self, client: ShopClient<impl CallInvoker>, image: Bytes) -> Result<(), BoxError> {
        let (callers, calls) = self.callers_and_calls();
        let callers = (0..callers).map(|_| self.call(client.clone(), image.clone(), calls));
        JoinSet::from_iter(callers).join_all().await.into_iter().collect()
    }

    async fn call(
        self,
        client: ShopClient<impl CallInvoker>,
        image: Bytes,
        calls: u32,
    ) -> Result<(), BoxError> {
        let mut line = Line { sku: "A-1024-blue-medium".to_owned(), quantity: 2, cents: 1999 };
        let mut items = None;
        if self == Self::Item {
            items = Some(client.lines(line.clone(), calls).await?);
        }

        for _ in 0..calls {
            match (self, &mut items) {
                (_, Some(items)) => line = items.next().await.ok_or("the stream has ended early")??,
                (Self::Keyed | Self::Handover, _) => {
                    line = client.keyed(Uuid::from_u128(fastrand::u128(..)), line).await?;
                }
                (Self::Large, _) => drop(client.image(image.clone()).await?),
                _ => line = client.line(line).await?,
            }
        }
        Ok(())
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

struct Sides {
    client: Runtime,
    server: Runtime,
}

impl Sides {
    fn start_cluster(&self, age: Duration) -> Result<ResilientClient, BoxError> {
        let mut seeds = String::new();
        for _ in 0..WORKERS {
            let worker = App::from_vars([("RPCNET_SEEDS", &*seeds)])?;
            let worker = self.complete(&self.server, worker.bind())??.service(ShopServer::new(Echo));

            seeds = worker.node().local_addr().to_string();
            self.server.spawn(worker.run_until(pending()));
        }

        let caller = self.complete(&self.client, App::from_vars([("RPCNET_SEEDS", &*seeds)])?.join())??;
        let client = caller.client();
        self.client.spawn(caller.run_until(pending()));

        (0..age.as_millis() / IDLE_TURN.as_millis()).for_each(|_| self.take_turns(IDLE_TURN));
        if client.registry().worker_count() < WORKERS {
            return Err("the client has not found all workers".into());
        }
        Ok(client)
    }

    /// Runs a future on one side, without measuring it.
    fn complete<F>(&self, side: &Runtime, future: F) -> Result<F::Output, BoxError>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let task = side.spawn(future);
        while !task.is_finished() {
            self.take_turns(TURN);
        }
        Ok(side.block_on(task)?)
    }

    fn take_turns(&self, length: Duration) {
        take_turn(&self.client, length);
        take_turn(&self.server, length);
    }
}

fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().start_paused(true).build()
}

/// Polls the sockets, and runs the tasks until they are idle. Only then does the virtual time advance.
fn take_turn(side: &Runtime, length: Duration) {
    side.block_on(async {
        tokio::task::yield_now().await;
        tokio::time::sleep(length).await;
    });
}

// The counts are those of these two functions. Without `black_box`, a tail call would remove them from the stack.

#[inline(never)]
fn measured_client_turn(sides: &Sides) {
    take_turn(&sides.client, TURN);
    black_box(sides);
}

#[inline(never)]
fn measured_server_turn(sides: &Sides) {
    take_turn(&sides.server, TURN);
    black_box(sides);
}
