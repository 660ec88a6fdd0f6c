//! The order in which the parts of an app start and stop.
//!
//! | start | stop |
//! |---|---|
//! | 1. the jobs | 1. the tasks, once no resumable stream can depend on them |
//! | 2. the readiness checks, until they pass | 2. the RPC server and the program's servers, after the notice |
//! | 3. the RPC server, and with a fixed size the first quorum | 3. the node, and the jobs of the components that can call other ones |
//! | 4. the program's servers and the tasks | 4. the HTTP port and the remaining jobs |
//!
//! If the program has servers, or the HTTP port forwards calls, that port stops in step 2.
//!
//! A component whose checks have passed does not wait for the other ones: its tasks start, and this process can call its services.

use std::{convert::Infallible, future::pending, pin::pin, time::Duration};

use rpcnet::{Address, DrainReport, ServerHandle};
use rpcnet_cluster::{ClusterMembership, ResilientClient};
use rpcnet_http::HttpServer;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout, timeout_at},
};
use tracing::{info, warn};

use crate::{
    background::{Jobs, Tasks, end_of_calls, start_checks},
    components::Components,
    error::StartError,
    jobs::{Job, RunningJobs},
    quorum::announce_with_quorum,
    readiness::Readiness,
    worker::{OwnServices, StartedWorker, Worker},
};

/// The time that the HTTP port has to send its last responses, after all calls have ended.
const HTTP_GRACE: Duration = Duration::from_secs(2);

/// The time that jobs have after the drain timeout. The node can need 3 s of it to leave.
const JOB_GRACE: Duration = Duration::from_secs(5);

/// The longest time by which the order of components extends a shutdown. Platforms are told to wait 10 s beyond the drain timeout, of which
/// the notice and [`JOB_GRACE`] take 7 s.
const EXTENSION_MAX: Duration = Duration::from_millis(2_500);

/// The time that a node waits for the response of its seed before it leaves, or takes itself for the only worker.
const JOIN_GRACE: Duration = Duration::from_millis(500);

/// The parts that each app has.
#[derive(Debug)]
pub(crate) struct Parts {
    pub(crate) node: ClusterMembership,
    pub(crate) http: HttpServer,
    pub(crate) client: ResilientClient,
    pub(crate) drain_timeout: Duration,
}

/// The work that runs while the app serves.
struct Foreground<'a> {
    /// `None` if the worker stops before it was ready. Neither the servers nor the tasks of the program start then.
    servers: Option<Vec<Job>>,
    tasks: &'a mut Tasks,
    own: Option<&'a OwnServices>,
}

/// The cause of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    CtrlC,
    /// This includes SIGTERM from a platform, which can route to a loopback port through a sidecar.
    Other,
}

/// The first failure of a job or server.
type Failure = watch::Sender<Option<String>>;

impl Parts {
    /// Serves until `stop` completes or a job fails, and shuts down.
    pub(crate) async fn run(
        &self,
        worker: Option<Worker>,
        mut components: Components,
        servers: Vec<Job>,
        stop: impl Future<Output = Stop>,
    ) -> Result<DrainReport, StartError> {
        let (readiness, mut checks) = start_checks(&self.node, &mut components);
        let worker =
            worker.map(|worker| worker.start(&self.node, &self.http, &self.client, &readiness, &components));
        let (mut worker, own) = worker.map_or((None, None), |(worker, own)| (Some(worker), own));

        let failure = Failure::new(None);
        let jobs = Jobs::start(&mut components, recorder(&failure));
        let mut tasks = Tasks::start(&mut components, &readiness);

        let mut stop = pin!(stop_or_failure(stop, &failure));
        let starting = self.wait_until_ready(worker.as_mut(), own.as_ref(), &readiness, &mut stop);
        let is_ready = beside(&mut checks, starting).await;

        // A handler can call `require_quorum`, so each worker with a size counts as gated.
        let announce =
            worker.as_mut().filter(|_| self.node.has_fixed_size()).map(StartedWorker::take_announcement);
        self.http.set_starting(!is_ready || announce.is_some());

        let mut work = Foreground { servers: Some(servers), tasks: &mut tasks, own: own.as_ref() };
        let stop = beside(checks, stop);
        let (report, deadline) = match worker {
            _ if !is_ready => {
                drop(stop);
                work.tasks.cancel_unless_followed(work.own).await;
                (DrainReport::default(), Instant::now() + self.drain_timeout)
            }
            Some(worker) => {
                let failure = &failure;
                let serve = |server| async move {
                    let mut stop = pin!(stop);
                    let early = match announce {
                        Some(announce) => {
                            announce_with_quorum(&self.node, &self.http, announce, &mut stop).await
                        }
                        None => None,
                    };

                    if early.is_some() {
                        work.servers = None;
                    }
                    let stop = async { if let Some(early) = early { early } else { stop.await } };
                    self.serve(Some(server), work, stop, failure).await
                };
                Box::pin(worker.serve_during(serve)).await
            }
            None => Box::pin(self.serve(None, work, stop, &failure)).await,
        };

        let (joined, ()) = tokio::join!(stop_jobs(jobs, tasks, own, deadline + JOB_GRACE), self.close());
        joined.inspect_err(|cause| tracing::error!("{cause}")).unwrap_or_else(recorder(&failure));

        #[cfg(feature = "otel")]
        crate::flush_traces().await;

        failure.send_replace(None).map_or(Ok(report), |cause| Err(StartError::Job { cause }))
    }

    /// Leaves the cluster, and closes the HTTP port.
    pub(crate) async fn close(&self) {
        leave(&self.node).await;
        self.http.shutdown(HTTP_GRACE).await;
    }

    /// Lets the components that have started serve this process, until all have. Returns false if `stop` completes first.
    async fn wait_until_ready(
        &self,
        worker: Option<&mut StartedWorker<'_>>,
        own: Option<&OwnServices>,
        readiness: &Readiness,
        stop: impl Future<Output = Stop>,
    ) -> bool {
        let serve_components = async {
            let Some((worker, own)) = worker.zip(own) else { return pending().await };

            // Other workers can have the services, and the records of their request ids.
            let _ = timeout(JOIN_GRACE, self.node.joined()).await;
            beside(readiness.follow(|| own.allow_started(readiness)), worker.run_closed()).await
        };
        let is_ready = tokio::select! {
            biased;
            () = readiness.all_started() => true,
            _ = stop => false,
            never = serve_components => match never {},
        };

        if let Some(own) = own {
            own.allow_started(readiness);
        }
        is_ready
    }

    /// Runs the servers and tasks of the program until `stop`, and drains. Also returns the deadline of the drain.
    async fn serve(
        &self,
        server: Option<ServerHandle>,
        Foreground { servers, tasks, own }: Foreground<'_>,
        stop: impl Future<Output = Stop>,
        failure: &Failure,
    ) -> (DrainReport, Instant) {
        let was_ready = servers.is_some();
        let servers = RunningJobs::start(servers.unwrap_or_default(), recorder(failure));
        if was_ready {
            tasks.start_those_of_program();
        }
        let cancel_tasks = tasks.cancel_unless_followed(own);
        if let Some(own) = own {
            own.state.leave_to_cluster();
        }

        // The program can stop the server through its handle.
        let stopped = async { Some(server.as_ref()?.stopped().await) };
        let (stop, early_report) = tokio::select! {
            biased;
            stop = stop => (stop, None),
            Some(report) = stopped => (Stop::Other, Some(report)),
        };
        if let Some(own) = own {
            own.state.handle_shutdown();
        }

        // The app cannot see the clients of the program's servers.
        let skips_notice = stop == Stop::CtrlC
            && servers.is_empty()
            && server.as_ref().is_some_and(|server| self.is_unused(server));
        let notice = if skips_notice { Duration::ZERO } else { ClusterMembership::DRAIN_NOTICE };

        let notice_end = Instant::now() + notice;
        let deadline = notice_end + self.drain_timeout;
        servers.stop_at(notice_end);
        let running_servers = servers.running();
        let finish_servers = self.finish_servers(servers, notice_end, deadline);

        let Some(server) = server.filter(|_| early_report.is_none()) else {
            cancel_tasks.await;
            finish_servers.await;
            return (early_report.unwrap_or_default(), deadline);
        };

        info!(timeout = ?self.drain_timeout, ?notice, "worker is shutting down");
        self.client.use_draining_server(server.clone(), self.node.call_identity(), running_servers);

        // The last requests of the program's servers can still call the RPC server.
        let finish_servers = server.clone().before_stop(finish_servers);

        // A stream that a cancelled task has fed would end, and look complete.
        let cancel_tasks = async {
            let _ = timeout_at(deadline + JOB_GRACE, server.resumable_streams_ended()).await;
            cancel_tasks.await;
        };
        let drain = async {
            if skips_notice {
                server.drain_worker(self.drain_timeout).await
            } else {
                self.node.drain(&server, self.drain_timeout).await
            }
        };
        let ((), report, ()) = tokio::join!(cancel_tasks, drain, finish_servers);
        (report, deadline)
    }

    /// Returns whether no call runs, and no member, caller or load balancer can be about to send one.
    fn is_unused(&self, server: &ServerHandle) -> bool {
        let [own_node] = &self.node.visible_nodes()[..] else { return false };
        let is_local = own_node.rpc_addr.is_some_and(|addr| Address::from(addr).is_loopback())
            && self.http.local_addr().is_loopback();
        let is_unlisted = self.node.has_gossip() && !self.http.has_readiness_probes();

        // The services of one app call each other through its port.
        let own_connections =
            self.client.registry().workers().iter().filter(|worker| worker.is_connected()).count();
        let load = server.load();

        is_local && is_unlisted && load.running() == 0 && load.connections() <= own_connections
    }

    /// Waits for the requests of the program's servers, and for the calls that the HTTP port forwards.
    async fn finish_servers(&self, servers: RunningJobs, notice_end: Instant, deadline: Instant) {
        if servers.is_empty() && !self.http.forwards_calls() {
            return;
        }

        // Makes `/readyz` fail in an app without a drain, so that a load balancer stops sending requests.
        let _ = self.node.announce_shutdown().await;
        sleep_until(notice_end).await;

        // An open page of a mounted service would keep its server from ending.
        let grace = deadline.saturating_duration_since(Instant::now()).max(HTTP_GRACE);
        let (joined, ()) =
            tokio::join!(RunningJobs::join_all(vec![servers], deadline), self.http.shutdown(grace));
        if let Err(cause) = joined {
            warn!("{cause}");
        }
    }
}

/// Polls `endless` until `future` completes.
async fn beside<T>(endless: impl Future<Output = Infallible>, future: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        never = endless => match never {},
        output = future => output,
    }
}

async fn stop_or_failure(stop: impl Future<Output = Stop>, failure: &Failure) -> Stop {
    let mut failures = failure.subscribe();
    tokio::select! {
        biased;
        stop = stop => stop,
        _ = failures.wait_for(Option::is_some) => Stop::Other,
    }
}

async fn stop_jobs(
    mut jobs: Jobs,
    mut tasks: Tasks,
    own: Option<OwnServices>,
    deadline: Instant,
) -> Result<(), String> {
    let started_at = Instant::now();

    // The services must end before the last jobs stop: a job can wait for the end of their channels.
    if let Some(own) = own {
        let limit = started_at + deadline.saturating_duration_since(started_at) / 2;
        own.state.handle_shutdown();
        jobs.stop_callers(&mut tasks, &own, limit).await;
        own.close(end_of_calls(limit)).await;
    }
    tasks.cancel(|_| true).await;

    // These jobs get back the time of a short wait for other components.
    jobs.stop(deadline + started_at.elapsed().min(EXTENSION_MAX)).await
}

/// Returns a function that records a failure, unless there was one before.
fn recorder(failure: &Failure) -> impl Fn(String) + Clone + Send + use<> {
    let failure = failure.clone();
    move |cause| failure.send_modify(|first| _ = first.get_or_insert(cause))
}

/// A node that has no response from its seed yet could not notify it, and would count as failed.
pub(crate) async fn leave(node: &ClusterMembership) {
    let _ = timeout(JOIN_GRACE, node.joined()).await;
    node.leave().await;
}
