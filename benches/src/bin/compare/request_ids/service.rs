//! Starts the workers and the client of a variant.

use std::{fs, future::pending, net::SocketAddr, path::PathBuf};

use rpcnet::{InProcessChannel, prelude::*};
use rpcnet_app::App;
use rpcnet_postgres::sqlx::postgres::PgPoolOptions;
use tokio::sync::OnceCell;

use super::{
    caller::VariantCaller,
    handlers::{
        ByHandServer, CommitByHand, CommittedServer, Echo, LinesServer, OrdersServer, RecordByHand,
        ResultsServer,
    },
    http::Connection,
};
use crate::{BoxError, process::System, services::rpc::join_cluster};

pub(super) const WORKERS: usize = 3;

/// Names a folder in which each worker creates a file with the address of its HTTP port.
pub(super) const HTTP_PORTS_VARIABLE: &str = "BENCH_HTTP_PORTS";

/// The size of the pool of a store.
const CONNECTIONS: u32 = 8;

/// The calls that a client makes.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum Variant {
    Plain,
    Generated,
    Supplied,
    HttpPlain,
    HttpKeyed,
    RedisByHand,
    RecordByHand,
    Commit,
    CommitByHand,
    Durable,
    Start,
    Status,
    StatusByHand,
    Undo,
    Component,
    InProcess,
}

/// The workers and the client of a variant.
pub(super) struct Cluster {
    variant: Variant,
    /// The store, or the database of the handler.
    url: String,
    channel: OnceCell<AnyChannel>,
}

impl Cluster {
    pub(super) fn new(variant: Variant, url: String) -> Self {
        Self { variant, url, channel: OnceCell::new() }
    }

    async fn bind(&self) -> Result<App, BoxError> {
        let with_store = async || {
            let variables = std::env::vars().chain([("RPCNET_STORE".to_owned(), self.url.clone())]);
            App::from_vars(variables)?.bind().await
        };
        let without_store = async || App::from_env()?.bind().await;
        let pool = async || PgPoolOptions::new().max_connections(CONNECTIONS).connect(&self.url).await;

        Ok(match self.variant {
            Variant::Plain
            | Variant::Generated
            | Variant::Supplied
            | Variant::HttpPlain
            | Variant::HttpKeyed => with_store().await?.service(LinesServer::new(Echo)),
            Variant::RedisByHand => {
                let connection = redis::Client::open(&*self.url)?.get_multiplexed_async_connection().await?;
                without_store().await?.service(ByHandServer::new(connection))
            }
            Variant::RecordByHand | Variant::StatusByHand => {
                let pool = pool().await?;
                let app = without_store().await?.service(ByHandServer::new(RecordByHand(pool.clone())));
                app.service(ResultsServer::new(RecordByHand(pool)))
            }
            Variant::Commit => {
                let app = with_store().await?;
                let store = app.postgres_store()?;
                app.service(CommittedServer::new(store))
            }
            Variant::CommitByHand => {
                without_store().await?.service(ByHandServer::new(CommitByHand(pool().await?)))
            }
            Variant::Durable | Variant::Start | Variant::Status | Variant::Undo => {
                with_store().await?.service(OrdersServer::new(Echo))
            }
            // The client has the service.
            Variant::Component | Variant::InProcess => App::from_env()?.join().await?,
        })
    }

    async fn open_channel(&self) -> Result<AnyChannel, BoxError> {
        Ok(match self.variant {
            Variant::Component => {
                let app = App::from_env()?.bind().await?;
                let app = app.component("lines", async |app| Ok(app.service(LinesServer::new(Echo))));
                let app = app.await.map_err(|error| error.to_string())?;

                let channel = app.channel();
                tokio::spawn(app.run_until(pending()));
                channel
            }
            Variant::InProcess => AnyChannel::new(InProcessChannel::new(LinesServer::new(Echo))?),
            _ => AnyChannel::new(join_cluster(WORKERS).await?),
        })
    }
}

fn http_ports() -> Result<PathBuf, BoxError> {
    Ok(std::env::var(HTTP_PORTS_VARIABLE)?.into())
}

impl System for Cluster {
    type Caller = VariantCaller;

    /// Returns the gossip address.
    async fn serve(&self) -> Result<SocketAddr, BoxError> {
        let app = self.bind().await?;
        fs::write(http_ports()?.join(app.http().local_addr().to_string()), "")?;

        let address = app.node().local_addr();
        tokio::spawn(app.run_until(pending()));
        Ok(address)
    }

    async fn connect(&self, _: SocketAddr, count: usize) -> Result<Vec<VariantCaller>, BoxError> {
        let channel = self.channel.get_or_try_init(|| self.open_channel()).await?;

        let mut ports: Vec<SocketAddr> = Vec::new();
        for file in fs::read_dir(http_ports()?)? {
            ports.push(file?.file_name().to_string_lossy().parse()?);
        }

        let mut callers = Vec::new();
        for port in ports.into_iter().cycle().take(count) {
            callers.push(VariantCaller::new(self.variant, channel, Connection::open(port).await?));
        }
        Ok(callers)
    }
}
