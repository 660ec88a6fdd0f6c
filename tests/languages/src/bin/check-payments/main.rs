//! Lets a client make 1000 payments while one worker process is killed and another one joins. Then compares its results with
//! the ledger.
//!
//! The client reads lines `ORDER NODE…`, with the HTTP addresses for the order. It pays the orders concurrently, and prints
//! `ORDER paid RECEIPT`, `ORDER unknown` or `ORDER failed MESSAGE` for each.

mod ledger;
mod processes;

use std::{collections::BTreeMap, fs, ops::Range, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use rpcnet::schema::Schema;
use rpcnet_callers::payments::PaymentsClient;
use tokio::process::Command;

use self::{
    ledger::{Ledger, Outcome},
    processes::{Process, Worker},
};

const ORDER_COUNT: u32 = 1000;
const CONCURRENT_ORDERS: u32 = 16;
/// The number of payments that the first worker makes before its calls stall and it is killed.
const PAYMENTS_BEFORE_KILL: u32 = 60;
/// These orders wait for the join, so that the new worker gets some on a machine of any speed.
const ORDERS_AFTER_JOIN: u32 = 200;
const TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Parser)]
enum Arguments {
    /// Writes the schema of the service to a file.
    Schema { file: String },
    /// Keeps the records in the memory of each worker.
    Memory {
        #[arg(last = true)]
        client: Vec<String>,
    },
    /// Keeps the records and the ledger in PostgreSQL.
    #[cfg(unix)]
    Postgres {
        #[arg(last = true)]
        client: Vec<String>,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (ledger, client) = match Arguments::parse() {
        Arguments::Schema { file } => return Ok(fs::write(file, Schema::of::<PaymentsClient>().to_json())?),
        Arguments::Memory { client } => (Ledger::in_file()?, client),
        #[cfg(unix)]
        Arguments::Postgres { client } => (Ledger::in_postgres(), client),
    };

    let run = tokio::time::timeout(TIMEOUT, run(&ledger, &client));
    let outcomes = run.await.context("the payments did not end")??;

    println!("{}: {}", client.join(" "), ledger.check(&outcomes)?);
    Ok(())
}

async fn run(ledger: &Ledger, client: &[String]) -> Result<BTreeMap<u32, Outcome>> {
    let first = Worker::start("first", ledger, None, Some(PAYMENTS_BEFORE_KILL)).await?;
    let second = Worker::start("second", ledger, Some(&first), None).await?;
    let third = Worker::start("third", ledger, Some(&first), None).await?;

    let mut workers = [first, second, third];
    for worker in &mut workers {
        worker.process.wait_for(&["sees first", "sees second", "sees third"]).await?;
    }

    let (program, arguments) = client.split_first().context("the command of the client is missing")?;
    let mut client = Process::start(Command::new(program).args(arguments))?;
    let mut nodes = workers.each_ref().map(|worker| worker.http.clone());

    let mut outcomes = BTreeMap::new();
    let join_at = ORDER_COUNT - ORDERS_AFTER_JOIN;
    let ((), new_worker) = tokio::try_join!(
        pay(&mut client, &nodes, 0..join_at, &mut outcomes),
        replace_first(&mut workers, ledger)
    )?;

    nodes[0].clone_from(&new_worker.http);
    pay(&mut client, &nodes, join_at..ORDER_COUNT, &mut outcomes).await?;
    ensure!(outcomes.keys().copied().eq(0..ORDER_COUNT), "the client reported other orders than it got");
    Ok(outcomes)
}

/// Kills the first worker while it has running calls, before and after their payment. Then starts a new one.
async fn replace_first([first, others @ ..]: &mut [Worker; 3], ledger: &Ledger) -> Result<Worker> {
    first.process.wait_for(&["stalled BeforePayment", "stalled AfterPayment"]).await?;
    first.process.kill().await?;

    let new_worker = Worker::start("new", ledger, Some(&others[0]), None).await?;
    for worker in others {
        worker.process.wait_for(&["sees new"]).await?;
    }
    Ok(new_worker)
}

/// Passes orders to the client, and waits for their outcomes. Each of the nodes is the first one for a part of the orders.
async fn pay(
    client: &mut Process,
    nodes: &[String],
    mut orders: Range<u32>,
    outcomes: &mut BTreeMap<u32, Outcome>,
) -> Result<()> {
    let mut running = 0;
    loop {
        if running < CONCURRENT_ORDERS
            && let Some(order) = orders.next()
        {
            let mut nodes = nodes.to_vec();
            let first = order as usize % nodes.len();
            nodes.rotate_left(first);

            client.write_line(&format!("{order} {}", nodes.join(" "))).await?;
            running += 1;
        } else if running > 0 {
            let (order, outcome) = Outcome::parse(&client.read_line().await?)?;
            outcomes.insert(order, outcome);
            running -= 1;
        } else {
            return Ok(());
        }
    }
}
