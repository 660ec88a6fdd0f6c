//! The handler of all services. It suffers the faults of the plan, and records its executions.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use tokio::{
    sync::Semaphore,
    time::{sleep, sleep_until},
};

use super::{
    history::{Execution, REFUSAL},
    plan::{Cause, Method, NEVER, Task},
    run::Run,
    services::{self, Catalog, Feed, Jobs, Ledger, Orders, Payments, Stock},
};

#[derive(Debug, Clone)]
pub(super) struct Handler {
    run: Arc<Run>,
    worker: usize,
    /// Calls the next tier.
    client: ResilientClient,
    connections: Arc<Semaphore>,
}

impl Handler {
    pub(super) fn new(run: Arc<Run>, worker: usize, client: ResilientClient) -> Self {
        let pool = run.plan.system.as_ref().map_or(0, |system| system.pool);
        Self { run, worker, client, connections: Arc::new(Semaphore::new(pool)) }
    }

    async fn execute(&self, ctx: Context, method: Method, task: Task) -> rpcnet::Result<usize> {
        let Some((number, execution)) = self.start(method, task) else {
            self.run.history.lock().refusals += 1;
            return Err(ctx.not_executed(AppError::msg(REFUSAL)));
        };
        let _guard = EndGuard { run: &self.run, number };

        if let Some(time) = task.query_time {
            let response = Box::pin(self.query(method, task, time)).await.map(|()| number);
            if let Some(execution) = self.run.history.lock().executions.get_mut(number) {
                execution.due_at = self.run.epoch.elapsed();
                execution.response.clone_from(&response);
            }
            return response.map_err(AppError::msg);
        }

        sleep_until(self.run.epoch + execution.due_at).await;
        if execution.response.as_ref().is_err_and(|error| error == PANIC) {
            // `resume_unwind` skips the panic hook, which would print a message.
            std::panic::resume_unwind(Box::new(PANIC));
        }
        execution.response.map_err(AppError::msg)
    }

    /// Calls the next tier, or uses the database. An error starts with its symptom.
    async fn query(&self, method: Method, task: Task, mut time: Duration) -> Result<(), String> {
        let plan = &self.run.plan;
        let system = plan.system.as_ref().expect("only the calls of a system have queries");
        let next_tier = plan.workers[self.worker].tier + 1;
        if next_tier < system.workers_min.len() {
            // The calls of a keyed handler inherit no deadline.
            let client = self.client.with(CallOptions::new().timeout(plan.calls[task.key].timeout));
            let result = services::call_tier(client, next_tier, method, task).await;
            return result.map(drop).map_err(|error| format!("{}: {error}", services::symptom(&error)));
        }

        if system.has_slots && self.connections.available_permits() == 0 {
            self.run.history.lock().beyond_slots += 1;
        }
        let _connection = self.connections.acquire().await;

        let mut result = Ok(());
        for fault in plan.faults.iter().filter(|fault| fault.during.contains(&self.run.epoch.elapsed())) {
            match fault.cause {
                Cause::SlowDatabase(factor) => time *= factor,
                Cause::BrokenDatabase(worker) if worker.is_none_or(|worker| worker == self.worker) => {
                    result = Err("Database: the query has failed".to_owned());
                }
                _ => {}
            }
        }
        sleep(time).await;
        result
    }

    /// Decides how an execution ends, and records it with its number. Returns `None` if the worker refuses it.
    fn start(&self, method: Method, task: Task) -> Option<(usize, Execution)> {
        let now = self.run.epoch.elapsed();
        let is_exposed =
            !matches!(method, Method::CreateOrder | Method::UpdateOrder | Method::GetOrder | Method::Price);
        let fault = |cause| {
            let mut faults = self.run.plan.faults.iter();
            faults.find(|fault| is_exposed && fault.cause == cause && fault.during.contains(&now))
        };
        if fault(Cause::Refuses(self.worker)).is_some() {
            return None;
        }

        let mut history = self.run.history.lock();
        let number = history.executions.len();
        let earlier = || history.executions_of(task.key);
        let is_first = earlier().next().is_none();

        let (response, due_at) = if task.query_time.is_some() {
            (Ok(number), NEVER)
        } else if fault(Cause::Fails(self.worker)).is_some() {
            (Err(format!("execution {number} failed")), now)
        } else if task.panics && is_first {
            (Err(PANIC.to_owned()), now + task.first)
        } else if method == Method::Compact && earlier().any(|execution| execution.ended_at > now) {
            (Err("already running".to_owned()), now)
        } else {
            let resumed_at = fault(Cause::Stalls(self.worker)).map_or(now, |stall| stall.during.end);
            let is_delayed = method == Method::Pay && fault(Cause::SlowProvider).is_some();
            let delay = Duration::from_secs(if is_delayed { 3 } else { 0 });
            (Ok(number), resumed_at + delay + if is_first { task.first } else { task.further })
        };

        let (key, worker) = (task.key, self.worker);
        let execution = Execution { key, worker, started_at: now, due_at, ended_at: due_at, response };
        history.add_execution(execution.clone());
        Some((number, execution))
    }
}

const PANIC: &str = "the handler panics";

/// Records the end of an execution, also if it is cancelled.
struct EndGuard<'a> {
    run: &'a Run,
    number: usize,
}

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        // A handler can outlive the run, which has then taken the history.
        if let Some(execution) = self.run.history.lock().executions.get_mut(self.number) {
            execution.ended_at = self.run.epoch.elapsed();
        }
    }
}

/// Implements a service whose methods all take a context and a task. A method in brackets also takes a request id.
macro_rules! implement {
    ($service:ident: $([$keyed:ident])? $($name:ident => $method:ident),*) => {
        impl $service for Handler {
            $(async fn $keyed(&self, ctx: Context, _: Uuid, task: Task) -> rpcnet::Result<usize> {
                self.execute(ctx, Method::Pay, task).await
            })?
            $(async fn $name(&self, ctx: Context, task: Task) -> rpcnet::Result<usize> {
                self.execute(ctx, Method::$method, task).await
            })*
        }
    };
}

implement!(Payments: [pay]);
implement!(Jobs: compact => Compact, render => Render, report => Report, export => Export, put => Put, put_no_cancel => PutNoCancel,
    notify => Notify);
implement!(Orders: create => CreateOrder, update => UpdateOrder, get => GetOrder);
implement!(Catalog: price => Price);
implement!(Stock: [reserve] count => Render);
implement!(Ledger: [book] balance => Render);

impl Feed for Handler {
    async fn download(&self, task: Task, after: Option<usize>) -> rpcnet::Result<Streaming<usize>> {
        let numbers = stream::iter(after.map_or(0, |last| last + 1)..task.items);
        Ok(Streaming::from_results(numbers.then(move |number| async move {
            sleep(task.first).await;
            Ok(number)
        })))
    }

    async fn subscribe(&self, task: Task, after: Option<usize>) -> rpcnet::Result<Streaming<usize>> {
        self.download(Task { items: usize::MAX, ..task }, after).await
    }
}
