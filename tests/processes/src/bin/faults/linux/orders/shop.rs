//! The certificates, the customers and the table of a shop, and the start of its workers.

use std::{cell::Cell, path::Path};

use clap::ValueEnum;
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use rpcnet_postgres::{
    sqlx::{self, PgPool},
    test_server::TestPostgres,
};
use rpcnet_simulators::orders::{CUSTOMERS, Entry, History, Release, TIERS};
use rpcnet_tests::{process::ChildProcess, secrets::write_secrets_of};
use tempfile::TempDir;
use tokio::process::Command;

pub(super) const REPLICAS: usize = 2;

const CLUSTER: &str = "shop";
const LOG: &str = "events.log";

/// The number of workers that each tier can start.
const PROCESSES_MAX: usize = 12;

pub(super) struct Worker {
    pub(super) process: ChildProcess,
    /// Its number in the log.
    pub(super) number: u32,
}

pub(super) struct Shop {
    database_url: String,
    /// They have no faults, so the last one is the seed of the workers.
    customers: Vec<App>,
    /// The number of started workers of each tier.
    started: [Cell<usize>; TIERS.len()],
    folder: TempDir,
}

impl Shop {
    pub(super) async fn open(postgres: &TestPostgres) -> rpcnet::Result<Self> {
        // The customers would otherwise install a subscriber, which would also print the logs of the later scenarios.
        let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());
        postgres.sql("CREATE TABLE effects (json text)");

        let folder = tempfile::tempdir()?;
        let roles = |group| (0..PROCESSES_MAX).map(move |number| format!("{group}/{number}"));
        write_secrets_of(folder.path(), TIERS.into_iter().chain(["customer"]).flat_map(roles), "*")?;

        let mut shop =
            Self { database_url: postgres.url(), customers: Vec::new(), started: Default::default(), folder };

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

    fn seed(&self) -> String {
        self.customers.last().map(|app| app.node().local_addr().to_string()).unwrap_or_default()
    }

    pub(super) async fn start_worker(&self, tier: usize, release: Release) -> rpcnet::Result<Worker> {
        let (name, number) = (TIERS[tier], self.started[tier].replace(self.started[tier].get() + 1));
        let version = release.version.to_possible_value().expect("each version has a name");

        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--shop").arg(&self.database_url).arg(self.folder.path().join(LOG));
        command.args([&tier.to_string(), &number.to_string(), version.get_name()]);
        command.args(release.has_bug.then_some("--has-bug"));

        command.env("RPCNET_SECURITY", security_file(self.folder.path(), name, number));
        command.env("RPCNET_CLUSTER", CLUSTER).env("RPCNET_LABEL", format!("{name}-{number}"));
        command.env("RPCNET_SEEDS", self.seed()).env("RUST_LOG", "off");
        Ok(Worker { process: ChildProcess::spawn(command, "serving").await?, number: number as u32 })
    }

    pub(super) async fn read_history(&self) -> rpcnet::Result<History> {
        let pool = PgPool::connect(&self.database_url).await?;
        let rows: Vec<String> = sqlx::query_scalar("SELECT json FROM effects").fetch_all(&pool).await?;
        let rows = rows.iter().map(|row| serde_json::from_str(row)).collect::<Result<Vec<_>, _>>()?;

        // A worker can be in the middle of the last line.
        let log = std::fs::read_to_string(self.folder.path().join(LOG))?;
        let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let entries = lines.map(serde_json::from_str::<Entry>).collect::<Result<Vec<_>, _>>()?;
        Ok(History::new(rows, entries))
    }
}

fn security_file(folder: &Path, group: &str, number: usize) -> String {
    format!("{}/{group}/{number}/security.toml", folder.display())
}
