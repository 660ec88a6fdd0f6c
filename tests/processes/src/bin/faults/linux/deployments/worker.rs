//! The worker process: an `App` with payments, jobs at slots, and a feed.

use std::{fs::File, io::Write, path::Path, process::ExitCode, time::Duration};

use futures_util::{StreamExt, stream};
use rpcnet::prelude::*;
use rpcnet_app::App;
use rpcnet_tests::process::exit_with_parent;
use tokio::time::sleep;

use super::{SLOTS, Size};

/// The time of a payment, and the time between two items.
const STEP: Duration = Duration::from_millis(50);

#[rpc_trait]
pub(super) trait Studio {
    async fn pay(&self, request_id: Uuid) -> rpcnet::Result<()>;

    /// Is not safe to repeat, so no retry can hide a lost job.
    #[rpc(timeout = "5m")]
    async fn render(&self, job: Uuid, scene: String) -> rpcnet::Result<()>;

    /// Returns the numbers from 0, each with the id of its process.
    #[rpc(read, resume = "after")]
    async fn follow(&self, after: Option<(u64, u32)>) -> rpcnet::Result<Streaming<(u64, u32)>>;
}

struct Handler {
    /// All workers append the id of each call that they start.
    log: File,
}

impl Handler {
    async fn execute(&self, id: Uuid, time: Duration) -> rpcnet::Result<()> {
        (&self.log).write_all(format!("{id}\n").as_bytes())?;
        sleep(time).await;
        Ok(())
    }
}

impl Studio for Handler {
    async fn pay(&self, request_id: Uuid) -> rpcnet::Result<()> {
        self.execute(request_id, STEP).await
    }

    async fn render(&self, job: Uuid, _: String) -> rpcnet::Result<()> {
        self.execute(job, Size::selected().job_time).await
    }

    async fn follow(&self, after: Option<(u64, u32)>) -> rpcnet::Result<Streaming<(u64, u32)>> {
        let numbers = stream::iter(after.map_or(0, |(last, _)| last + 1)..);
        Ok(Streaming::new(numbers.then(|number| async move {
            sleep(STEP).await;
            (number, std::process::id())
        })))
    }
}

/// Runs an app with the settings in the environment until SIGTERM. Fails if its drain aborts a call.
pub(crate) fn main(log: &Path) -> ExitCode {
    exit_with_parent();
    serve(log).inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

#[tokio::main(flavor = "current_thread")]
async fn serve(log: &Path) -> rpcnet::Result<()> {
    let handler = Handler { log: File::options().create(true).append(true).open(log)? };
    let app = (App::from_env()?.bind().await?)
        .service(StudioServer::new(handler))
        .allow("Studio/*", ["spiffe://shop/client"])
        .slots("gpu", SLOTS, ["Studio/render"]);

    let rpc_addr = app.server().ok_or("the app has no server")?.local_addr();
    let ready_line = format!("serving at {} {rpc_addr}", app.node().local_addr());
    sleep(Size::selected().load_time).await;

    match app.task(async move { println!("{ready_line}") }).run().await?.calls_aborted {
        0 => Ok(()),
        calls => Err(format!("the drain has aborted {calls} calls").into()),
    }
}
