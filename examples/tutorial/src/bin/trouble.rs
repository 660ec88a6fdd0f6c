//! Calls that fail in different ways.

// ANCHOR: own-error
use std::time::Duration;

use rpcnet_app::prelude::*;
use sums::{ComputeClient, ComputeError};

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let workers = App::from_env()?.connect().await?;
    let compute = ComputeClient::new(workers.clone());

    // The method returns an error.
    match compute.square(i64::MAX).await {
        Err(CallError::App(ComputeError::Overflow)) => println!("the square is too large"),
        other => println!("not expected: {other:?}"),
    }
    // ANCHOR_END: own-error

    // ANCHOR: deadline
    // The timeout is too short: `add` takes 500 ms.
    let impatient = compute.with(CallOptions::new().timeout(Duration::from_millis(250)));
    let id = Uuid::new_v4();
    match impatient.add(id, 5).await {
        Err(error) => println!("adding failed: {}", describe_error(&error)),
        Ok(total) => println!("not expected: {total}"),
    }

    // Retries with the same id: the worker adds 5 only once.
    println!("the total is {}", compute.add(id, 5).await?);
    println!("the total is {}", compute.add(id, 5).await?);
    // ANCHOR_END: deadline

    // ANCHOR: no-worker
    // No worker has the tag `gpu`.
    let on_gpus = ComputeClient::new(workers.select("gpu")?);
    match on_gpus.square(3).await {
        Err(error) => println!("{error}\nsquaring failed: {}", describe_error(&error)),
        Ok(squared) => println!("not expected: {squared:?}"),
    }
    Ok(())
}
// ANCHOR_END: no-worker

// ANCHOR: describe
/// Describes whether the call can be retried.
fn describe_error(error: &CallError<ComputeError>) -> &'static str {
    match error {
        CallError::App(_) => "the method returned this error",
        CallError::Status(status) if status.executed() == Executed::No => "not executed, a retry is safe",
        CallError::Status(_) => "executed, but the response is lost",
        CallError::OutcomeUnknown(_) => "possibly executed, a retry may run it twice",
    }
}
// ANCHOR_END: describe
