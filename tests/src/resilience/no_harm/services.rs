//! The services of a worker. Their handlers suffer the faults of the plan, and record their executions.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{CacheLimits, Code, Identity, Reason, ServerBuilder, Status, layer::AuthorizeLayer, prelude::*};
use rpcnet_cluster::{ResilientClient, reason::QUORUM_LOST};
use tokio::time::{Instant, sleep_until};

use super::{
    history::{Execution, History, REFUSAL, Response},
    plan::{Authentication, Cause, Method, Outage, Plan, Records, Task},
    store::Store,
};

#[rpc_trait]
trait Payments {
    async fn pay(&self, ctx: Context, request_id: Uuid, task: Task) -> rpcnet::Result<usize>;
}

#[rpc_trait]
trait Jobs {
    /// Takes a lock that all workers share, and fails if another execution of the task holds it.
    #[rpc(idempotent)]
    async fn compact(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(read)]
    async fn render(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    /// Always takes most of its timeout.
    #[rpc(read)]
    async fn report(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(read, no_backup)]
    async fn export(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(idempotent)]
    async fn put(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(idempotent, no_cancel)]
    async fn put_no_cancel(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

#[rpc_trait]
trait Orders {
    #[rpc(keyed)]
    async fn create(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(idempotent)]
    async fn update(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(read)]
    async fn get(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

#[rpc_trait]
trait Catalog {
    #[rpc(read)]
    async fn price(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

/// Calls a method through its generated client.
pub(super) async fn call(client: ResilientClient, method: Method, task: Task) -> Response {
    let request_id = Uuid::from_u64_pair(task.key as u64, 1);
    let result = match method {
        Method::Pay => PaymentsClient::new(client).pay(request_id, task).await,
        Method::Compact => JobsClient::new(client).compact(task).await,
        Method::Render => JobsClient::new(client).render(task).await,
        Method::Report => JobsClient::new(client).report(task).await,
        Method::Export => JobsClient::new(client).export(task).await,
        Method::Put => JobsClient::new(client).put(task).await,
        Method::PutNoCancel => JobsClient::new(client).put_no_cancel(task).await,
        Method::CreateOrder => OrdersClient::new(client).create(task).await,
        Method::UpdateOrder => OrdersClient::new(client).update(task).await,
        Method::GetOrder => OrdersClient::new(client).get(task).await,
        Method::Price => CatalogClient::new(client).price(task).await,
    };

    result.map_err(|error| match error {
        CallError::App(error) => error.message().to_owned(),
        error => error.to_string(),
    })
}

/// The state that all handlers and callers of a run share.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) plan: Plan,
    /// The time 0 of the plan and of the history.
    pub(super) epoch: Instant,
    pub(super) history: Mutex<History>,
    pub(super) shared_store: Arc<Store>,
    pub(super) worker_ips: Mutex<BTreeMap<usize, IpAddr>>,
}

/// The handler of all services of a worker.
#[derive(Debug, Clone)]
pub(super) struct Handler {
    pub(super) run: Arc<Run>,
    pub(super) worker: usize,
}

impl Handler {
    pub(super) fn serve(self, server: ServerBuilder) -> ServerBuilder {
        let mut limits = CacheLimits::default();
        if let Some((workers, entries_max)) = &self.run.plan.entries_max
            && workers.contains(&self.worker)
        {
            (limits.entries_max, limits.caller_percent) = (*entries_max, 100);
        }

        let server = match self.run.plan.records {
            Records::Memory => server.cache_limits(limits),
            Records::OwnStores => server.store(Store::of_worker(self.worker)),
            Records::SharedStore => server.store(Arc::clone(&self.run.shared_store)),
        };

        server
            .service(PaymentsServer::new(self.clone()))
            .service(JobsServer::new(self.clone()))
            .service(OrdersServer::new(self.clone()))
            .service(CatalogServer::new(self.clone()))
            .layer(AuthorizeLayer::new(move |request| {
                self.check_token(request.context())?;
                self.check_payment(request.method(), Cause::Denies(self.worker), Reason::PermissionDenied)?;

                let authentication = self.run.plan.authentication;
                if authentication == Authentication::BeforeShedding {
                    request.set_identity(Identity::new("shop"));
                }
                self.check_payment(request.method(), Cause::Sheds(self.worker), Reason::Overloaded)?;
                if authentication == Authentication::AfterShedding {
                    request.set_identity(Identity::new("shop"));
                }
                self.admit(request.method())
            }))
    }

    /// Rejects a payment during the fault with this cause.
    fn check_payment(&self, method: &str, cause: Cause, reason: Reason) -> Result<(), Status> {
        let now = self.run.epoch.elapsed();
        if method == "Payments/pay" && self.run.plan.period(cause).is_some_and(|during| during.contains(&now))
        {
            return Err(Status::new(reason, Executed::No, "a layer rejects payments"));
        }
        Ok(())
    }

    fn check_token(&self, context: &Context) -> Result<(), Status> {
        let now = self.run.epoch.elapsed();
        let is_unknown =
            self.run.plan.period(Cause::UnknownToken).is_some_and(|during| during.contains(&now));

        if is_unknown && context.metadata().get("authorization").is_some() {
            return Err(Status::new(Reason::Unauthenticated, Executed::No, "unknown token"));
        }
        Ok(())
    }

    /// Rejects the calls that the outage affects, with the status that a server has for its cause.
    fn admit(&self, method: &str) -> Result<(), Status> {
        let now = self.run.epoch.elapsed();
        let outage = self.run.plan.outage().filter(|(_, during)| during.contains(&now));
        let overloaded = || Status::new(Reason::Overloaded, Executed::No, "the queue is full");

        let status = match (outage.map(|(outage, _)| outage), method) {
            (Some(Outage::Overload), "Orders/update") => overloaded(),
            (Some(Outage::PoolOverload), "Orders/update") if self.worker == 0 => overloaded(),
            (Some(Outage::Quorum), "Orders/update") => {
                Status::with_code(Code::FailedPrecondition, QUORUM_LOST, Executed::No, "the quorum is lost")
            }
            (Some(Outage::Store), "Orders/create") => {
                Status::new(Reason::StoreUnavailable, Executed::No, "the store is down")
                    .with_retry_after(Duration::from_secs(1))
            }
            _ => return Ok(()),
        };
        self.run.history.lock().rejections += 1;
        Err(status)
    }

    async fn execute(&self, ctx: Context, method: Method, task: Task) -> rpcnet::Result<usize> {
        let Some((number, execution)) = self.start(method, task) else {
            self.run.history.lock().refusals += 1;
            return Err(ctx.not_executed(AppError::msg(REFUSAL)));
        };
        let _guard = EndGuard { run: &self.run, number };

        sleep_until(self.run.epoch + execution.due_at).await;
        if execution.response.as_ref().is_err_and(|error| error == PANIC) {
            // `resume_unwind` skips the panic hook, which would print a message.
            std::panic::resume_unwind(Box::new(PANIC));
        }
        execution.response.map_err(AppError::msg)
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

        let executions = &mut self.run.history.lock().executions;
        let number = executions.len();
        let earlier = || executions.iter().filter(|execution| execution.key == task.key);
        let is_first = earlier().next().is_none();

        let (response, due_at) = if fault(Cause::Fails(self.worker)).is_some() {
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
        executions.push(execution.clone());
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

impl Payments for Handler {
    async fn pay(&self, ctx: Context, _request_id: Uuid, task: Task) -> rpcnet::Result<usize> {
        self.execute(ctx, Method::Pay, task).await
    }
}

/// Implements a service whose methods all take a context and a task.
macro_rules! implement {
    ($service:ident: $($name:ident => $method:ident),+) => {
        impl $service for Handler {
            $(async fn $name(&self, ctx: Context, task: Task) -> rpcnet::Result<usize> {
                self.execute(ctx, Method::$method, task).await
            })+
        }
    };
}

implement!(Jobs: compact => Compact, render => Render, report => Report, export => Export, put => Put, put_no_cancel => PutNoCancel);
implement!(Orders: create => CreateOrder, update => UpdateOrder, get => GetOrder);
implement!(Catalog: price => Price);
