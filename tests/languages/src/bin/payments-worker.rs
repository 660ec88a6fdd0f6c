//! A worker of the test `payments`, with the settings of an `App`. Ends when stdin closes.
//!
//! Prints `listens HTTP GOSSIP`, and then `sees LABEL` for each worker to which it can route keys.

use std::{collections::BTreeSet, fs::File, path::PathBuf, time::Duration};

use clap::Parser;
use rpcnet_app::{App, cluster::ResilientClient};
use rpcnet_callers::payments::{Cashier, DurablePaymentsServer, FileLedger, PaymentsServer, PostgresLedger};
use rpcnet_postgres::{PostgresSettings, PostgresStore, sqlx::PgPool};
use tokio::io;

#[derive(Parser)]
struct Arguments {
    /// The ledger, for records in memory.
    #[arg(long, required_unless_present = "postgres")]
    file: Option<PathBuf>,
    /// The URL of the database with the ledger and the records.
    #[arg(long)]
    postgres: Option<String>,
    /// The number of payments after which all further ones stall.
    #[arg(long)]
    stall_after: Option<u32>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let builder = App::from_env()?;
    let cashier = |app: &App| Cashier::new(app.label(), arguments.stall_after);

    let app = if let Some(url) = &arguments.postgres {
        let pool = PgPool::connect(url).await?;
        let store = PostgresStore::with_pool(&pool, PostgresSettings::default()).await?;
        let records = store.clone();

        let app = builder.with_server(|server| server.store(records)).bind().await?;
        let cashier = cashier(&app);
        app.service(DurablePaymentsServer::new(PostgresLedger { pool, store, cashier }))
    } else {
        let file = File::options().append(true).open(arguments.file.clone().unwrap_or_default())?;

        let app = builder.bind().await?;
        let cashier = cashier(&app);
        app.service(PaymentsServer::new(FileLedger { file, cashier }))
    };

    println!("listens {} {}", app.http().local_addr(), app.node().local_addr());
    let client = app.client();
    let stdin_closed = async { drop(io::copy(&mut io::stdin(), &mut io::sink()).await) };

    app.task(print_new_workers(client)).run_until(stdin_closed).await?;
    Ok(())
}

async fn print_new_workers(client: ResilientClient) {
    let mut seen = BTreeSet::new();
    loop {
        for worker in client.registry().workers().iter() {
            if !worker.is_draining() && seen.insert(worker.id) {
                println!("sees {}", worker.label);
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
