//! The worker process. It joins the cluster, serves calls, and drains when it receives SIGTERM.

use std::{error::Error, process::ExitCode, time::Duration};

use rpcnet::Server;
use rpcnet_cluster::ClusterMembership;
use rpcnet_simulators::{HandlerBehavior, SimulatedHandler};
use rpcnet_tests::process::exit_with_parent;
use tokio::signal::unix::{SignalKind, signal};

const WORK_BEHAVIOR: HandlerBehavior =
    HandlerBehavior::Responds { mean: Duration::from_millis(20), spread: Duration::from_millis(2) };

/// The time for which the method `compute` occupies its thread.
pub(super) const COMPUTE_TIME: Duration = Duration::from_millis(20);

/// The time in which running calls can end after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a worker until SIGTERM. `seed_addr` is the gossip address of another node.
pub(crate) fn main(label: &str, seed: u64, seed_addr: &str) -> ExitCode {
    exit_with_parent();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let result =
        runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(serve(label, seed, seed_addr)));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{label}: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(label: &str, seed: u64, seed_addr: &str) -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let handler = SimulatedHandler::new(WORK_BEHAVIOR, 0, seed);
    let server = Server::builder().register("work", move |bytes| handler.clone().handle(bytes));
    // To the runtime, a blocked thread is a busy one. Unlike a loop, this does not depend on the other load of the machine.
    let server = server.register("compute", |bytes| async move {
        std::thread::sleep(COMPUTE_TIME);
        Ok(bytes)
    });
    let server = server.bind("127.0.0.1:0").await?;
    let (rpc_addr, server_handle) = (server.local_addr(), server.handle());
    tokio::spawn(server.serve());
    let node = ClusterMembership::builder()
        .bind_addr("127.0.0.1:0")
        .seeds([seed_addr])
        .label(label)
        .advertise(rpc_addr);
    let node = node.join().await?;
    // The parent process waits for this line.
    println!("ready");
    terminate.recv().await;
    match node.drain(&server_handle, DRAIN_TIMEOUT).await.calls_aborted {
        0 => Ok(()),
        calls => Err(format!("{calls} calls were aborted after {DRAIN_TIMEOUT:?}").into()),
    }
}
