//! The services of the workers, and their calls.

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;

use super::{
    history::WRONG_ITEM,
    plan::{Method, Task},
    run::Run,
};

#[rpc_trait]
pub(super) trait Payments {
    async fn pay(&self, ctx: Context, request_id: Uuid, task: Task) -> rpcnet::Result<usize>;
}

#[rpc_trait]
pub(super) trait Jobs {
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

    async fn notify(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

#[rpc_trait]
pub(super) trait Orders {
    #[rpc(keyed)]
    async fn create(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(idempotent)]
    async fn update(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;

    #[rpc(read)]
    async fn get(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

#[rpc_trait]
pub(super) trait Catalog {
    #[rpc(read)]
    async fn price(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

/// The items are the numbers from 0.
#[rpc_trait]
pub(super) trait Feed {
    #[rpc(read, resume = "after")]
    async fn download(&self, task: Task, after: Option<usize>) -> rpcnet::Result<Streaming<usize>>;

    /// Never ends.
    #[rpc(read, resume = "after")]
    async fn subscribe(&self, task: Task, after: Option<usize>) -> rpcnet::Result<Streaming<usize>>;
}

mod without_resume {
    use super::*;

    #[rpc_trait]
    pub(super) trait Feed {
        #[rpc(read)]
        async fn download(&self, task: Task, after: Option<usize>) -> rpcnet::Result<Streaming<usize>>;

        #[rpc(read)]
        async fn subscribe(&self, task: Task, after: Option<usize>) -> rpcnet::Result<Streaming<usize>>;
    }
}

/// The second tier.
#[rpc_trait]
pub(super) trait Stock {
    async fn reserve(&self, ctx: Context, request_id: Uuid, task: Task) -> rpcnet::Result<usize>;

    #[rpc(read)]
    async fn count(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

/// The third tier.
#[rpc_trait]
pub(super) trait Ledger {
    async fn book(&self, ctx: Context, request_id: Uuid, task: Task) -> rpcnet::Result<usize>;

    #[rpc(read)]
    async fn balance(&self, ctx: Context, task: Task) -> rpcnet::Result<usize>;
}

/// Calls a method of the first tier through its generated client, and reads its stream.
pub(super) async fn call(
    run: &Run,
    client: ResilientClient,
    method: Method,
    task: Task,
) -> Result<usize, CallError> {
    match method {
        Method::Pay => PaymentsClient::new(client).pay(request_id(task, 0), task).await,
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
        Method::Notify => JobsClient::new(client).notify(task).await,
        Method::Download | Method::Subscribe => read(run, client, method, task).await,
    }
}

/// Makes the nested call for a call of `method`.
pub(super) async fn call_tier(
    client: ResilientClient,
    tier: usize,
    method: Method,
    task: Task,
) -> Result<usize, CallError> {
    match (tier, method) {
        (1, Method::Pay) => StockClient::new(client).reserve(request_id(task, tier), task).await,
        (1, _) => StockClient::new(client).count(task).await,
        (_, Method::Pay) => LedgerClient::new(client).book(request_id(task, tier), task).await,
        (_, _) => LedgerClient::new(client).balance(task).await,
    }
}

fn request_id(task: Task, tier: usize) -> Uuid {
    Uuid::from_u64_pair(task.key as u64, tier as u64 + 1)
}

async fn read(run: &Run, client: ResilientClient, method: Method, task: Task) -> Result<usize, CallError> {
    let is_download = method == Method::Download;
    let mut items = match (is_download, run.plan.lacks_resume) {
        (true, false) => FeedClient::new(client).download(task, None).await?,
        (false, false) => FeedClient::new(client).subscribe(task, None).await?,
        (true, true) => without_resume::FeedClient::new(client).download(task, None).await?,
        (false, true) => without_resume::FeedClient::new(client).subscribe(task, None).await?,
    };
    run.history.lock().items.insert(task.key, 0);

    for expected in (0..task.items).map(Some).chain(is_download.then_some(None)) {
        if items.next().await.transpose()? != expected {
            return Err(CallError::App(AppError::msg(WRONG_ITEM)));
        }
        run.history.lock().items.extend(expected.map(|item| (task.key, item + 1)));
    }
    Ok(0)
}

/// Returns one word for the cause of an error. Handlers pass that of a nested call on.
pub(super) fn symptom(error: &CallError) -> String {
    match (error, error.reason()) {
        (CallError::App(error), _) => {
            error.message().split_once(':').map_or("Handler", |(symptom, _)| symptom).to_owned()
        }
        (_, reason) => reason.map(|reason| format!("{reason:?}")).unwrap_or_default(),
    }
}
