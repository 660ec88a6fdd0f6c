//! The processes of one shop, each with its version.

use std::{collections::BTreeMap, path::Path, process::Command};

use rpcnet::Result;
use rpcnet_tests::{rolling::NodeProcess, secrets::write_secrets};
use tempfile::TempDir;
use uuid::Uuid;

use crate::{
    app::{APP_ARG, ledger::Ledger},
    front::Front,
    history::History,
};

/// The version with the current code, and without steps.
pub(crate) const CURRENT: &str = "current";

pub(crate) const WEB: &str = "web";
pub(crate) const CHECKOUTS: [&str; 2] = ["checkout-1", "checkout-2"];

pub(crate) struct Apps<'a> {
    pub(crate) ledger: Ledger,
    release: &'a str,
    released_program: &'a Path,
    store_url: &'a str,
    processes: BTreeMap<&'static str, NodeProcess>,
    _folder: TempDir,
}

impl<'a> Apps<'a> {
    pub(crate) fn new(release: &'a str, released_program: &'a Path, store_url: &'a str) -> Result<Self> {
        let folder = TempDir::new()?;
        write_secrets(folder.path())?;

        let ledger = Ledger { folder: folder.path().into() };
        Ok(Self { ledger, release, released_program, store_url, processes: BTreeMap::new(), _folder: folder })
    }

    /// A `version` that ends with the commit of the release runs its program, and any other the current code.
    ///
    /// The release runs without a cluster name, and the current code with the name that the upgrade page gives it.
    pub(crate) fn start(&mut self, label: &'static str, version: &str) -> Result<()> {
        let cluster = if version.ends_with(self.release) { "" } else { "rpcnet" };
        let arguments = self.arguments_of_env(label, version, cluster)?;
        let process = NodeProcess::start(Path::new("env"), arguments.iter().map(String::as_str))?;

        self.processes.insert(label, process);
        Ok(())
    }

    /// Returns an error unless a worker with this cluster name ends at its start, and prints `advice`.
    pub(crate) fn check_refusal(
        &self,
        label: &str,
        version: &str,
        cluster: &str,
        advice: &str,
    ) -> Result<()> {
        let output = Command::new("env").args(self.arguments_of_env(label, version, cluster)?).output()?;

        if output.status.success() || !String::from_utf8_lossy(&output.stderr).contains(advice) {
            return Err(
                format!("a worker of the cluster {cluster:?} must end with `{advice}`: {output:?}").into()
            );
        }
        Ok(())
    }

    /// Joins the shop with a client of the current code, in this process.
    pub(crate) fn join_front(&self) -> Result<Front> {
        let security = format!("{}/client/security.toml", self.ledger.folder.display());
        Front::join(security, self.seeds())
    }

    fn seeds(&self) -> String {
        Vec::from_iter(self.processes.values().map(NodeProcess::gossip_address)).join(",")
    }

    fn arguments_of_env(&self, label: &str, version: &str, cluster: &str) -> Result<Vec<String>> {
        let folder = self.ledger.folder.to_string_lossy();
        let role = if label == WEB { "client" } else { "worker" };
        let program =
            if version.ends_with(self.release) { self.released_program } else { &std::env::current_exe()? };

        Ok(vec![
            "-i".to_owned(),
            format!("RPCNET_CLUSTER={cluster}"),
            format!("RPCNET_LABEL={label}"),
            format!("RPCNET_TAGS=name={label}"),
            format!("RPCNET_SEEDS={}", self.seeds()),
            format!("RPCNET_SECURITY={folder}/{role}/security.toml"),
            format!("RPCNET_STORE={}", self.store_url),
            format!("RUST_LOG={}", std::env::var("RUST_LOG").as_deref().unwrap_or("error")),
            program.to_string_lossy().into_owned(),
            APP_ARG.to_owned(),
            folder.into_owned(),
            version.to_owned(),
        ])
    }

    pub(crate) fn stop(&mut self, label: &str) -> Result<()> {
        self.processes.remove(label).expect("the app was started").stop().map(drop)
    }

    pub(crate) fn stop_all(&mut self) -> Result<()> {
        // The last orders still need the workers.
        self.stop(WEB)?;

        let workers = std::mem::take(&mut self.processes).into_values();
        crate::run_together(workers.map(|worker| || worker.stop().map(drop)))
    }

    /// Lets the web tier place each order at its checkout, and waits until the results are in the ledger.
    pub(crate) fn call(&mut self, calls: &[(Uuid, &str)]) -> Result<()> {
        let web = self.processes.get_mut(WEB).expect("the web tier was started");
        web.request(&serde_json::to_string(calls)?).map(drop)
    }

    /// Returns the history of each order, or an error unless each has finished once.
    pub(crate) fn finished_orders(&self) -> Result<BTreeMap<Uuid, History>> {
        let histories = History::read_all(&self.ledger)?;

        let wrong = Vec::from_iter(histories.iter().filter(|(_, history)| !history.is_finished()));
        if let Some((id, history)) = wrong.first() {
            let (count, orders) = (wrong.len(), histories.len());
            return Err(format!(
                "{count} of {orders} orders have failed or run twice, such as {id}: {history:?}"
            )
            .into());
        }
        Ok(histories)
    }
}
