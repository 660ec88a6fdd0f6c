//! The certificates, the customers and the table of a shop, and the start of its workers.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
};

use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use rpcnet_postgres::{
    sqlx::{self, PgPool},
    test_server::TestPostgres,
};
use rpcnet_simulators::orders::{
    customer::CUSTOMERS,
    services::{Row, TIERS},
};
use rpcnet_tests::{process::ChildProcess, secrets::write_secrets_of};
use tempfile::TempDir;
use tokio::process::Command;

use super::worker::STORE_VARIABLE;

pub(super) const REPLICAS: usize = 2;

const CLUSTER: &str = "shop";

pub(super) struct Shop {
    database_url: String,
    redis: Option<ChildProcess>,
    /// They have no faults, so the last one is the seed of the workers.
    customers: Vec<App>,
    /// The number of started workers of each tier.
    started: [Cell<usize>; TIERS.len()],
    folder: TempDir,
}

impl Shop {
    /// Prepares a shop in which each tier can start `processes_max` workers.
    pub(super) async fn open(
        postgres: &TestPostgres,
        processes_max: usize,
        has_redis: bool,
    ) -> rpcnet::Result<Self> {
        // The customers would otherwise install a subscriber, which would also print the logs of the later scenarios.
        let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
        postgres.sql("CREATE TABLE effects (tier text, number integer, charge integer, cents integer, step integer, id text, may_repeat boolean)");

        let folder = tempfile::tempdir()?;
        let roles = |group| (0..processes_max).map(move |number| format!("{group}/{number}"));
        write_secrets_of(folder.path(), TIERS.into_iter().chain(["customer"]).flat_map(roles), "*")?;

        let redis = if has_redis { Some(ChildProcess::spawn_redis(folder.path()).await?) } else { None };
        let mut shop = Self {
            database_url: postgres.url(),
            redis,
            customers: Vec::new(),
            started: Default::default(),
            folder,
        };

        for number in 0..CUSTOMERS as usize {
            let security = security_file(shop.folder.path(), "customer", number);
            let settings = App::from_vars([
                ("RPCNET_CLUSTER", CLUSTER.to_owned()),
                ("RPCNET_SECURITY", security),
                ("RPCNET_SEEDS", shop.seed()),
            ])?;
            shop.customers.push(settings.join().await?);
        }
        Ok(shop)
    }

    pub(super) fn clients(&self) -> Vec<ResilientClient> {
        self.customers.iter().map(App::client).collect()
    }

    /// Returns the path of a file that is removed with the shop.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn seed(&self) -> String {
        self.customers.last().map(|app| app.node().local_addr().to_string()).unwrap_or_default()
    }

    pub(super) async fn start_worker(&self, tier: usize) -> rpcnet::Result<ChildProcess> {
        let (command, _) = self.next_worker(tier)?;
        Ok(ChildProcess::spawn(command, "serving").await?)
    }

    /// Returns the command of the next worker of a tier, and its number.
    pub(super) fn next_worker(&self, tier: usize) -> rpcnet::Result<(Command, usize)> {
        let (name, number) = (TIERS[tier], self.started[tier].replace(self.started[tier].get() + 1));

        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--shop").arg(&self.database_url);
        command.env("RPCNET_SECURITY", security_file(self.folder.path(), name, number));
        if self.redis.is_some() {
            let socket = self.path("redis");
            command.env(
                STORE_VARIABLE,
                format!("redis+unix://{}?window=5m&may_lose_writes=true", socket.display()),
            );
        }
        command.env("RPCNET_CLUSTER", CLUSTER).env("RPCNET_LABEL", format!("{name}-{number}"));
        command.env("RPCNET_SEEDS", self.seed()).env("RUST_LOG", "off");
        Ok((command, number))
    }

    /// Redis shares no transaction with the rows, so a real handler looks for its request id in a rerun. Only such rows are merged.
    pub(super) async fn read_rows(&self) -> rpcnet::Result<Vec<Row>> {
        let query = "SELECT tier, number, charge, cents, step FROM (SELECT *, \
        row_number() OVER (PARTITION BY tier, number, charge, cents, step, id ORDER BY may_repeat) AS run FROM effects) runs \
        WHERE run = 1 OR NOT may_repeat";
        let rows = sqlx::query_as(query).fetch_all(&PgPool::connect(&self.database_url).await?).await?;
        let row = |(tier, order, charge, cents, step): (_, i32, i32, i32, i32)| Row {
            tier,
            order: order.cast_unsigned(),
            charge: charge.cast_unsigned(),
            cents: cents.cast_unsigned(),
            step: step.cast_unsigned(),
        };
        Ok(rows.into_iter().map(row).collect())
    }
}

fn security_file(folder: &Path, group: &str, number: usize) -> String {
    format!("{}/{group}/{number}/security.toml", folder.display())
}
