//! The process of an app in a test cluster.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use rpcnet::{
    AppError, DrainReport,
    transport::BoxFuture,
    workspace::{task, watch},
};
use rpcnet_cluster::{
    ClusterMembership, ResilientClient,
    testkit::{AppHost, CONVERGENCE_TIMEOUT},
};
use rpcnet_http::HttpServer;
use tokio::{task::AbortHandle, time::timeout};

use super::logs;
use crate::{App, StartError, jobs::catch_panic};

/// An app in a test cluster. It runs until it ends or is killed, even if this handle is dropped. Clones refer to the same process.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TestApp {
    host: AppHost,
    /// The label of its tasks.
    label: Arc<str>,
    phase: watch::Sender<Phase>,
    node: Arc<OnceLock<ClusterMembership>>,
    client: Arc<OnceLock<ResilientClient>>,
    /// Set when the app runs.
    http: Arc<OnceLock<HttpServer>>,
    task: Arc<OnceLock<AbortHandle>>,
}

#[derive(Debug, Clone)]
enum Phase {
    Starting,
    Ready,
    Draining,
    Ended(Result<DrainReport, String>),
}

impl TestApp {
    pub(super) fn new(
        host: AppHost,
        node: Arc<OnceLock<ClusterMembership>>,
        client: Arc<OnceLock<ResilientClient>>,
    ) -> Self {
        let phase = if client.get().is_some() { Phase::Ready } else { Phase::Starting };
        Self {
            label: host.label.as_str().into(),
            host,
            phase: watch::Sender::new(phase),
            node,
            client,
            http: Arc::default(),
            task: Arc::default(),
        }
    }

    /// Returns the IP address of the app's host, for the faults of [`TestCluster::network`](super::TestCluster::network).
    pub fn ip(&self) -> IpAddr {
        self.host.ip
    }

    /// Returns the address at which a worker serves calls, for example for `RPCNET_WORKERS`.
    pub fn rpc_addr(&self) -> SocketAddr {
        self.host.rpc_addr()
    }

    /// Returns the client of a caller, or [`App::client`].
    ///
    /// # Panics
    ///
    /// Panics before the app has called `bind` or `join`.
    pub fn client(&self) -> ResilientClient {
        self.client.get().expect("the app has no client yet: wait for `ready`").clone()
    }

    /// Returns [`App::node`].
    ///
    /// # Panics
    ///
    /// Panics for a caller, and before the app has called `bind` or `join`.
    pub fn node(&self) -> &ClusterMembership {
        self.node.get().expect("the app has no node: it is a caller, or is still starting")
    }

    /// Returns [`App::http`]. It has no port: send requests to its [`service`](HttpServer::service). They count as requests from
    /// another host: they need credentials, and get a trace id instead of an `AppError`.
    ///
    /// # Panics
    ///
    /// Panics for a caller, and before your function has returned the app.
    pub fn http(&self) -> &HttpServer {
        self.http.get().expect("the app has no HTTP server: it is a caller, or is still starting")
    }

    /// Waits until the app has passed its readiness checks, and serves. To wait for the other members as well, use
    /// [`TestCluster::converged`](super::TestCluster::converged).
    ///
    /// # Errors
    ///
    /// Returns an error if the app has failed or stopped, or is still starting after two minutes of virtual time.
    pub async fn ready(&self) -> rpcnet::Result<()> {
        let has_started = self.wait_for(|phase| !matches!(phase, Phase::Starting));

        match timeout(CONVERGENCE_TIMEOUT, has_started).await {
            Ok(Phase::Ready) => Ok(()),
            Ok(Phase::Ended(Err(cause))) => Err(self.error(&cause)),
            Ok(_) => Err(self.error("it was stopped")),
            Err(_) => {
                let reason = self.node.get().and_then(ClusterMembership::not_ready_reason);
                let reason = reason.as_deref().unwrap_or("your function has not returned the app");
                Err(self.error(&format!("it is not ready after {CONVERGENCE_TIMEOUT:?}: {reason}")))
            }
        }
    }

    /// Shuts the app down as SIGTERM does, and waits until it has ended. A caller ends at once, and so does an app that your function
    /// has not returned yet.
    ///
    /// # Errors
    ///
    /// Returns the error of [`App::run`], or an error if the app was killed.
    pub async fn drain(&self) -> rpcnet::Result<DrainReport> {
        if self.http.get().is_none() {
            self.exit(Ok(DrainReport::default()));
        }
        if !self.has_ended() {
            self.phase.send_replace(Phase::Draining);
        }

        let Phase::Ended(result) = self.wait_for(|phase| matches!(phase, Phase::Ended(_))).await else {
            unreachable!("the wait ends only with this phase")
        };
        result.map_err(|cause| self.error(&cause))
    }

    /// Kills the app as SIGKILL does, also during a drain. Its connections are reset, and its handlers and jobs are dropped. Tasks from
    /// `tokio::spawn` continue without a network.
    pub fn kill(&self) {
        logs::handle_killed(&self.label);
        self.exit(Err("it was killed".to_owned()));
    }

    /// Suspends the app's network until [`resume`](Self::resume), which looks like SIGSTOP to other processes. Its code keeps running.
    pub fn pause(&self) {
        self.host.cluster.network().pause(self.ip());
    }

    /// Resumes a paused app. Packets that were sent to it in the meantime arrive now.
    pub fn resume(&self) {
        self.host.cluster.network().resume(self.ip());
    }

    /// Disconnects the app's host from all other hosts until [`TestCluster::heal`](super::TestCluster::heal).
    pub fn cut_off(&self) {
        self.host.cluster.network().cut_off(self.ip());
    }

    pub(super) fn spawn(&self, wiring: BoxFuture<'static, Result<App, String>>) {
        let app = self.clone();
        let task = tokio::spawn(task::with_label(Arc::clone(&self.label), async move {
            let result = catch_panic(Box::pin(app.run(wiring))).await;
            app.exit(result.unwrap_or_else(|panic| Err(format!("it has panicked: {panic}"))));
        }));
        self.task.get_or_init(|| task.abort_handle());
    }

    async fn run(&self, wiring: BoxFuture<'static, Result<App, String>>) -> Result<DrainReport, String> {
        let app = wiring.await?;
        if self.node.get().is_none() {
            return Err(
                "it uses the real network; make it from the `AppBuilder` that your function gets".to_owned()
            );
        }
        self.http.get_or_init(|| app.http().clone());

        // Tasks start when the app serves.
        let phase = self.phase.clone();
        let app = app.task(async move {
            if matches!(*phase.borrow(), Phase::Starting) {
                phase.send_replace(Phase::Ready);
            }
        });

        let stop = async { drop(self.wait_for(|phase| matches!(phase, Phase::Draining)).await) };
        app.run_until(stop).await.map_err(|error| match error {
            StartError::RulesWithoutTls => {
                "its access rules need identities; set `identity` for each app".to_owned()
            }
            error => error.to_string(),
        })
    }

    /// Ends the process, unless it has ended. Its host can have another process by then.
    fn exit(&self, result: Result<DrainReport, String>) {
        if self.has_ended() {
            return;
        }
        self.phase.send_replace(Phase::Ended(result));
        self.host.handle_exit();
        self.task.get().into_iter().for_each(AbortHandle::abort);

        // These have tasks of their own. Without a network, the node notifies no other member.
        if let Some(node) = self.node.get().cloned() {
            tokio::spawn(async move { node.leave().await });
        }
        if let Some(http) = self.http.get().cloned() {
            tokio::spawn(async move { http.shutdown(Duration::ZERO).await });
        }
    }

    fn has_ended(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Ended(_))
    }

    async fn wait_for(&self, condition: fn(&Phase) -> bool) -> Phase {
        self.phase.subscribe().wait_for(condition).await.expect("this handle has a sender")
    }

    fn error(&self, cause: &str) -> AppError {
        AppError::msg(format!("app {}: {cause}", self.host.label))
    }
}
