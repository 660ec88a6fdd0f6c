//! The cluster workloads of `rpcnet-bench compare` in volo-thrift, with multiplexed connections. `compare volo=FILE` starts it.

#[expect(dead_code, reason = "the workloads of a cluster have no fixed rate")]
#[path = "../../src/bin/compare/load.rs"]
mod load;
#[path = "../../src/bin/compare/process.rs"]
mod process;

include!(concat!(env!("OUT_DIR"), "/shop.rs"));

use std::{error::Error, net::SocketAddr};

use bytes::Bytes;
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot},
};
use volo::{discovery::StaticDiscover, net::incoming::DefaultIncoming};
use volo_thrift::ServerError;

use self::{
    load::Caller,
    process::{Role, System},
    shop::shop::{Echo, Line, Shop, ShopClient, ShopClientBuilder, ShopServer},
};

type BoxError = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), BoxError> {
    let words: Vec<_> = std::env::args().collect();
    let [_, _, workload, _, servers @ ..] = &words[..] else {
        return Err("pass this program to `rpcnet-bench compare volo=FILE`".into());
    };

    let servers = servers.iter().map(|server| server.parse()).collect::<Result<Vec<SocketAddr>, _>>()?;
    let role = servers.first().map_or(Role::Server, |first| Role::Client(*first));
    process::run(Volo { argument: Argument::of(workload)?, servers }, role)
}

#[derive(Clone, PartialEq)]
enum Argument {
    Query(Line),
    Plain(Echo),
}

impl Argument {
    fn of(workload: &str) -> Result<Self, BoxError> {
        let mut echo = Echo::default();
        match workload {
            "app-waiting" | "app-waiting-1" | "app-waiting-8" => return Ok(Self::Query(line(1))),
            "app-lines20" => echo.lines = (0..20).map(line).collect(),
            "app-lines1000" => echo.lines = (0..1000).map(line).collect(),
            "app-blob" => echo.blob = std::iter::repeat_with(|| fastrand::u8(..)).take(1 << 20).collect(),
            _ => return Err(format!("unknown workload {workload}").into()),
        }
        Ok(Self::Plain(echo))
    }
}

fn line(number: i32) -> Line {
    Line {
        id: 7_000_000_000 + i64::from(number),
        article: format!("SKU-{number:08}").into(),
        description: format!("stainless steel bolt {number:09}").into(),
        quantity: number % 50 + 1,
        price: f64::from(number * 37 + 199) / 100.0,
        in_stock: number % 3 != 0,
        note: (number % 4 == 0).then(|| "gift wrap".into()),
    }
}

/// The sender to a task that returns each line.
struct Backend(mpsc::Sender<(Line, oneshot::Sender<Line>)>);

impl Shop for Backend {
    async fn query(&self, line: Line) -> Result<Line, ServerError> {
        let (sender, response) = oneshot::channel();
        self.0.send((line, sender)).await.expect("the task runs while it has a sender");
        Ok(response.await.expect("the task answers each query"))
    }

    async fn plain(&self, echo: Echo) -> Result<Echo, ServerError> {
        Ok(echo)
    }
}

struct Volo {
    argument: Argument,
    servers: Vec<SocketAddr>,
}

impl System for Volo {
    type Caller = ShopCaller;

    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        let (sender, mut queries) = mpsc::channel::<(Line, oneshot::Sender<Line>)>(1024);
        tokio::spawn(async move {
            while let Some((line, response)) = queries.recv().await {
                drop(response.send(line));
            }
        });

        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        tokio::spawn(ShopServer::new(Backend(sender)).multiplex(true).run(DefaultIncoming::from(listener)));
        Ok(address)
    }

    async fn connect(&self, _: SocketAddr, count: usize) -> Result<Vec<ShopCaller>, BoxError> {
        let servers = StaticDiscover::from(self.servers.clone());
        let client = ShopClientBuilder::new("shop").discover(servers).multiplex(true).build();

        let mut first = ShopCaller { client, argument: self.argument.clone() };
        first.call(&Bytes::new()).await?;
        if first.argument != self.argument {
            return Err("the response differs from the request".into());
        }
        Ok(vec![first; count])
    }
}

/// Each response is the next argument, so that the benchmark itself copies nothing.
#[derive(Clone)]
struct ShopCaller {
    client: ShopClient,
    argument: Argument,
}

impl Caller for ShopCaller {
    async fn call(&mut self, payload: &Bytes) -> Result<usize, BoxError> {
        match &mut self.argument {
            Argument::Query(line) => *line = self.client.query(std::mem::take(line)).await?,
            Argument::Plain(echo) => *echo = self.client.plain(std::mem::take(echo)).await?,
        }
        Ok(payload.len())
    }
}
