//! Stores a payment and the record of its request in one transaction. After a crash, either both exist or neither.

use std::{path::Path, time::Duration};

use redb::{ReadableTable as _, TableDefinition};
use rpcnet::{CacheLimits, DrainReport};
use rpcnet_app::{StartError, prelude::*};
use rpcnet_examples::log_only_errors;
use tokio::{sync::oneshot, task::JoinHandle};

const BALANCES: TableDefinition<'_, &str, u64> = TableDefinition::new("balances");

#[rpc_trait]
trait Ledger {
    /// Returns the new balance. Can run again after a crash, because an execution that was not committed has no effect.
    #[rpc(on_unknown = "rerun")]
    async fn deposit(
        &self,
        ctx: Context,
        request_id: Uuid,
        account: String,
        cents: u64,
    ) -> rpcnet::Result<u64>;
}

struct LedgerService(RedbStore);

impl Ledger for LedgerService {
    async fn deposit(
        &self,
        ctx: Context,
        _request_id: Uuid,
        account: String,
        cents: u64,
    ) -> rpcnet::Result<u64> {
        let store = self.0.clone();
        // ANCHOR: service
        // redb blocks the thread while it writes to the disk.
        let balance = tokio::task::spawn_blocking(move || -> rpcnet::Result<u64> {
            let transaction = store.database().begin_write()?;
            let balance = {
                let mut balances = transaction.open_table(BALANCES)?;
                let before = balances.get(account.as_str())?.map_or(0, |row| row.value());
                balances.insert(account.as_str(), before + cents)?;
                before + cents
            };
            // Records the response in the same transaction.
            store.complete(&ctx, &transaction, &balance)?;
            transaction.commit()?;
            Ok(balance)
        });
        balance.await?
        // ANCHOR_END: service
    }
}

struct RunningServer {
    ledger: LedgerClient<Channel>,
    shutdown: oneshot::Sender<()>,
    task: JoinHandle<Result<DrainReport, StartError>>,
}

async fn serve(file: &Path) -> Result<RunningServer, Box<dyn std::error::Error>> {
    // ANCHOR: serve
    let store = RedbStore::open(file, CacheLimits::with_window(Duration::from_secs(3600)))?;
    let service = LedgerServer::new(LedgerService(store.clone()));

    let app = App::from_env()?.with_server(|server| server.store(store)).bind().await?;
    let app = app.service(service);
    // ANCHOR_END: serve

    let address = app.server().expect("`bind` starts a server").local_addr();
    let (shutdown, shutdown_requested) = oneshot::channel();
    let task = tokio::spawn(app.run_until(async { _ = shutdown_requested.await }));

    let ledger = LedgerClient::connect(address).await?;
    Ok(RunningServer { ledger, shutdown, task })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    log_only_errors();
    let folder = tempfile::tempdir()?;
    let file = &folder.path().join("ledger.redb");

    let id = Uuid::new_v4();
    let RunningServer { ledger, shutdown, task } = serve(file).await?;
    println!("payment: {} cents", ledger.deposit(id, "savings".into(), 500).await?);
    println!("retry: {} cents", ledger.deposit(id, "savings".into(), 500).await?);
    drop((ledger, shutdown));
    task.await??;

    let RunningServer { ledger, shutdown, task } = serve(file).await?;
    println!("retry after a restart: {} cents", ledger.deposit(id, "savings".into(), 500).await?);
    println!("second payment: {} cents", ledger.deposit(Uuid::new_v4(), "savings".into(), 200).await?);
    drop((ledger, shutdown));
    task.await??;
    Ok(())
}
