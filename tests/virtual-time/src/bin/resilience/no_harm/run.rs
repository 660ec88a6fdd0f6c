//! The state and the settings that all apps of a run share.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use parking_lot::Mutex;
use rpcnet::workspace::watch;
use rpcnet_app::{AppBuilder, testkit::TestAppBuilder};
use rpcnet_cluster::testkit::TestStore;
use rpcnet_cluster::{LoadBalancing, Resilience, ResilientClient};
use tokio::{sync::Semaphore, time::Instant};

use super::{history::History, plan::Plan};

#[derive(Debug)]
pub(super) struct Run {
    pub(super) plan: Plan,
    /// The time 0 of the plan and of the history.
    pub(super) epoch: Instant,
    pub(super) history: Mutex<History>,
    pub(super) shared_store: TestStore,
    pub(super) worker_ips: Mutex<BTreeMap<usize, IpAddr>>,
    /// The addresses of the running processes of the first tier.
    pub(super) listed: watch::Sender<BTreeSet<SocketAddr>>,
    /// One permit per host.
    pub(super) hosts: Vec<Semaphore>,
    /// One permit per call that a batch job runs at once.
    pub(super) batches: Vec<Semaphore>,
}

impl Run {
    pub(super) fn new(epoch: Instant, plan: Plan) -> Self {
        Self {
            epoch,
            history: Mutex::default(),
            shared_store: TestStore::new("shared"),
            worker_ips: Mutex::default(),
            listed: watch::Sender::default(),
            hosts: plan.workers.iter().map(|_| Semaphore::new(1)).collect(),
            batches: plan.batch_widths.iter().copied().map(Semaphore::new).collect(),
            plan,
        }
    }

    /// Returns the host with this address, which has the number of its first worker.
    pub(super) fn host_at(&self, ip: IpAddr) -> usize {
        let ips = self.worker_ips.lock();
        *ips.iter().find(|(_, other)| **other == ip).expect("only workers that have started are known").0
    }

    pub(super) fn has_identities(&self) -> bool {
        self.plan.system.as_ref().is_some_and(|system| system.has_identities)
    }

    pub(super) fn identify(&self, app: TestAppBuilder, name: &str) -> TestAppBuilder {
        if self.has_identities() { app.identity(&format!("spiffe://shop/{name}")) } else { app }
    }

    pub(super) fn configure_app(&self, settings: AppBuilder) -> AppBuilder {
        if self.plan.is_plain { settings.balancing(LoadBalancing::RoundRobin) } else { settings }
    }

    pub(super) fn configure_client(&self, client: ResilientClient) -> ResilientClient {
        if self.plan.is_plain {
            client.attempts_max(1).resilience(Resilience::default().throttle(false))
        } else {
            client
        }
    }
}
