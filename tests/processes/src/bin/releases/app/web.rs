//! The web tier: places new orders all the time, and those that its input names.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use rpcnet::{Reason, Result, prelude::*};
use rpcnet_app::App;
use rpcnet_cluster::ResilientClient;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    task::JoinSet,
};

use super::{
    READY_TIMEOUT,
    ledger::{Event, Hold, Ledger, ON_HOLD},
    respond,
    services::CheckoutClient,
};

/// Each customer waits for its response, so a busy machine gets fewer orders.
const CUSTOMERS: usize = 3;

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Each line of input is a JSON list of orders, each with the label of its checkout. The response follows when their calls have ended.
pub(super) async fn run(ledger: Ledger) -> Result<()> {
    let app = App::from_env()?.join().await?;
    let client = app.client().ready_timeout(READY_TIMEOUT);
    let customers = (0..CUSTOMERS).map(|_| place_until_stopped(client.clone(), ledger.clone())).collect();
    respond(app.node().local_addr())?;

    let mut input = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = input.next_line().await? {
        let mut calls = JoinSet::new();
        for (order, checkout) in serde_json::from_str::<Vec<(Uuid, String)>>(&line)? {
            calls.spawn(place(client.select(&format!("name={checkout}"))?, ledger.clone(), order));
        }
        join(calls).await?;
        respond("placed")?;
    }

    IS_STOPPING.store(true, Relaxed);
    join(customers).await?;
    app.run_until(async {}).await?;
    Ok(())
}

async fn place_until_stopped(client: ResilientClient, ledger: Ledger) -> Result<()> {
    while !IS_STOPPING.load(Relaxed) {
        place(client.clone(), ledger.clone(), Uuid::new_v4()).await?;
        // A call that fails in the client never waits, and would block the other tasks.
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn place(client: ResilientClient, ledger: Ledger, order: Uuid) -> Result<()> {
    match CheckoutClient::new(client).place(order).await {
        Ok((charge, parcel)) => ledger.append(order, Event::Confirmed { charge, parcel }),
        Err(error) if is_due_to_a_hold(&error, &ledger, order) => Ok(()),
        Err(error) => ledger.append(order, Event::Failed(error.to_string())),
    }
}

fn is_due_to_a_hold(error: &CallError<AppError>, ledger: &Ledger, order: Uuid) -> bool {
    let leaves_it_open = match error {
        CallError::App(error) => error.to_string().contains(ON_HOLD),
        // A checkout without steps returns `OutcomeUnknown` in a rerun. So does the release for a request that it may not run.
        _ => matches!(error.reason(), Some(Reason::StepIncomplete | Reason::OutcomeUnknown)),
    };
    leaves_it_open && Hold::ALL.into_iter().chain([Hold::Provider]).any(|hold| ledger.is_held(order, hold))
}

async fn join(tasks: JoinSet<Result<()>>) -> Result<()> {
    tasks.join_all().await.into_iter().collect()
}
