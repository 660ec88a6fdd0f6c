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

/// The longest wait for the running calls of a stopping component. The caller of a long poll can be a job that stops later.
const CALLS_WAIT_MAX: Duration = Duration::from_secs(5);

/// Returns until when a stopping component waits for its running calls. Half of the time until `limit` stays for its jobs.
pub(crate) fn end_of_calls(limit: Instant) -> Instant {
    let now = Instant::now();
    now + CALLS_WAIT_MAX.min(limit.saturating_duration_since(now) / 2)
}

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
    pub(crate) async fn stop_callers(&mut self, tasks: &mut Tasks, services: &OwnServices, limit: Instant) {
        for &index in &self.callers {
            // The services of a component without running jobs stay available.
            let jobs = &mut self.jobs[index];
            if jobs.running().strong_count() == 0 {
                continue;
            }

            services.stop(index, end_of_calls(limit)).await;
            tasks.cancel(|other| other == index).await;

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

/// The running tasks, each group with the index of its component. Dropping this cancels them.
pub(crate) struct Tasks {
    running: Vec<(usize, RunningJobs)>,
    /// Those outside of a component, until the app serves.
    of_program: Vec<Job>,
}

impl Tasks {
    /// Spawns the tasks of the components. Each one waits until its component has started.
    pub(crate) fn start(components: &mut Components, readiness: &Readiness) -> Self {
        let of_program = take(&mut components.running[PROGRAM].tasks);

        let running = components.running.iter_mut().enumerate().map(|(index, component)| {
            let tasks = component.tasks.drain(..).map(|task| task.after(readiness.started(index)));
            (index, RunningJobs::start(tasks.collect(), drop))
        });
        Self { running: running.collect(), of_program }
    }

    pub(crate) fn start_those_of_program(&mut self) {
        self.running.push((PROGRAM, RunningJobs::start(take(&mut self.of_program), drop)));
    }

    /// Cancels the tasks, except those that can feed a stream of another component. That stream would end, and look complete.
    pub(crate) async fn cancel_unless_followed(&mut self, own: Option<&OwnServices>) {
        let followed = own.map(OwnServices::followed_components).unwrap_or_default();
        self.cancel(|index| !followed.contains(&index)).await;
    }

    /// Cancels the tasks of the selected components, and waits until their futures are dropped.
    pub(crate) async fn cancel(&mut self, is_selected: impl Fn(usize) -> bool) {
        let selected = Vec::from_iter(self.running.extract_if(.., |(index, _)| is_selected(*index)));
        for (_, tasks) in selected {
            tasks.cancel().await;
        }
    }
}
