//! The node process. It changes a tag every second and serves its registry to followers.

use std::{error::Error, process::ExitCode, time::Duration};

use rpcnet::Server;
use rpcnet_cluster::{ClusterMembership, WorkerRegistry};
use rpcnet_tests::process::exit_with_parent;

use crate::measure::raise_open_files_limit;

/// The tag with the number of the last change.
pub(crate) const CHANGE_TAG: &str = "change";

pub(crate) fn main() -> ExitCode {
    exit_with_parent();
    raise_open_files_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    match runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(serve())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the node failed: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve() -> Result<(), Box<dyn Error>> {
    let mut server = Server::builder().bind("127.0.0.1:0").await?;
    let addr = server.local_addr();
    let node =
        ClusterMembership::builder().bind_addr("127.0.0.1:0").label("node").advertise(&addr).join().await?;
    server.service(WorkerRegistry::feed_service(&node))?;
    tokio::spawn(server.serve());
    println!("ready {addr}");
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    for change in 0_u64.. {
        ticks.tick().await;
        node.set_tag(CHANGE_TAG, change.to_string()).await?;
    }
    Ok(())
}
