//! The running checks, jobs and tasks of all components, and the order in which the jobs stop.

use std::{convert::Infallible, mem::take, time::Duration};

use rpcnet::transport::BoxFuture;
use rpcnet_cluster::ClusterMembership;
use tokio::time::{Instant, timeout_at};

use crate::{
    components::{Components, PROGRAM},
    jobs::{Job, RunningJobs},
    readiness::Readiness,
    worker::OwnServices,
};

/// The time without a call to another component after which the jobs of a stopping one no longer delay the next ones. They can be
/// busy with other work, or wait for the end of the server.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// The jobs of all components, by their index. Dropping this cancels them.
pub(crate) struct Jobs {
    jobs: Vec<RunningJobs>,
    callers: Vec<usize>,
}

impl Jobs {
    pub(crate) fn start(
        components: &mut Components,
        on_failure: impl Fn(String) + Clone + Send + 'static,
    ) -> Self {
        let callers = components.callers();
        let jobs = components.running.iter_mut().map(|component| take(&mut component.jobs));

        Self { jobs: jobs.map(|jobs| RunningJobs::start(jobs, on_failure.clone())).collect(), callers }
    }

    /// Stops the components that can call other ones, one after the other, until `limit`.
    pub(crate) async fn stop_callers(&mut self, services: &OwnServices, limit: Instant) {
        for &index in &self.callers {
            // The services of a component without running jobs stay available.
            let jobs = &mut self.jobs[index];
            if jobs.running().strong_count() == 0 {
                continue;
            }

            services.stop(index, limit).await;
            let stopped_at = Instant::now();
            jobs.stop_at(stopped_at);

            let give_up_at = || limit.min(stopped_at.max(services.last_use()) + QUIET_TIME);
            while Instant::now() < give_up_at() && timeout_at(give_up_at(), jobs.ended()).await.is_err() {}
        }
    }

    /// Stops all jobs, and waits for them. At the deadline, cancels the remaining ones and returns an error that names them.
    pub(crate) async fn stop(self, deadline: Instant) -> Result<(), String> {
        for jobs in &self.jobs {
            jobs.stop_at(Instant::now());
        }
        RunningJobs::join_all(self.jobs, deadline).await
    }
}

/// Returns the results of the checks, and the future that runs them.
pub(crate) fn start_checks(
    node: &ClusterMembership,
    components: &mut Components,
) -> (Readiness, BoxFuture<'static, Infallible>) {
    let readiness = Readiness::new(node, components.running.iter().map(|component| component.parent));
    let checks = components.running.iter_mut().map(|component| take(&mut component.checks)).collect();

    (readiness.clone(), Box::pin(async move { readiness.run(checks).await }))
}

/// Spawns the tasks of the components. Each one waits until its component has started. Returns those of the program too.
pub(crate) fn start_tasks(components: &mut Components, readiness: &Readiness) -> (RunningJobs, Vec<Job>) {
    let of_program = take(&mut components.running[PROGRAM].tasks);

    let mut tasks = Vec::new();
    for (index, component) in components.running.iter_mut().enumerate() {
        tasks.extend(component.tasks.drain(..).map(|task| task.after(readiness.started(index))));
    }
    (RunningJobs::start(tasks, drop), of_program)
}
