//! The worker process. Its method logs each execution.

use std::{
    error::Error,
    ffi::OsString,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use rpcnet::{Executed, Metadata, Reason, ServerHandle, Status, layer::AuthorizeLayer, prelude::*};
use rpcnet_cluster::ClusterMembership;
use rpcnet_tests::process::ChildProcess;
use tokio::signal::unix::{SignalKind, signal};

use super::{database, log::LogWriter};
use crate::linux::store::StoreKind;

/// The lease of a running request. It is short, so that other workers soon take over the requests of a paused worker.
pub(super) const LEASE_DURATION: Duration = Duration::from_secs(2);

/// The time in which running calls can end after SIGTERM.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The name of the metadata with the number of the client.
const CLIENT_METADATA: &str = "client";

#[rpc_trait]
pub(super) trait Payments {
    /// Pays once per request id. Each execution returns another random number, so that a second execution is detected.
    async fn pay(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;

    /// Like `pay`, but takes this time, and runs again if its lease is lost.
    #[rpc(on_unknown = "rerun")]
    async fn pay_slowly(&self, ctx: Context, request_id: Uuid, duration: Duration) -> rpcnet::Result<u64>;
}

#[derive(Debug)]
struct LoggingPayments {
    log: LogWriter,
    process: usize,
}

impl Payments for LoggingPayments {
    async fn pay(&self, ctx: Context, request_id: Uuid, _cents: u64) -> rpcnet::Result<u64> {
        self.pay_slowly(ctx, request_id, Duration::from_millis(fastrand::u64(0..6))).await
    }

    async fn pay_slowly(&self, ctx: Context, request_id: Uuid, duration: Duration) -> rpcnet::Result<u64> {
        self.log.record_begin(request_id, self.process, client_of(&ctx)?)?;
        tokio::time::sleep(duration).await;
        let response = fastrand::u64(..);
        self.log.record_end(request_id, response)?;
        Ok(response)
    }
}

/// Returns the metadata with which a client identifies itself.
pub(super) fn client_metadata(client: usize) -> Metadata {
    Metadata::new().with(CLIENT_METADATA, &client.to_string()).expect("a short name and value")
}

/// Returns the number of the client that has sent a call.
pub(super) fn client_of(ctx: &Context) -> rpcnet::Result<usize> {
    Ok(ctx.metadata().get(CLIENT_METADATA).map_or(Ok(0), str::parse)?)
}

/// Returns the address of a worker outside a cluster.
pub(super) fn socket_address(folder: &Path) -> String {
    format!("unix:{}", folder.join("worker").display())
}

/// Starts a worker process. With the address of a cluster node, it joins the cluster, and drains when it receives SIGTERM.
pub(super) async fn start(
    kind: StoreKind,
    folder: &Path,
    number: usize,
    seed_node: Option<&str>,
) -> Result<ChildProcess, String> {
    let args =
        ["--worker".into(), kind.name().into(), folder.as_os_str().to_owned(), number.to_string().into()];
    ChildProcess::spawn_self::<OsString>(args.into_iter().chain(seed_node.map(Into::into)), "ready").await
}

/// Returns the label of a worker in the cluster.
pub(super) fn label(number: usize) -> String {
    format!("worker-{number}")
}

/// The arguments that [`start`] passes.
#[derive(clap::Args)]
pub(crate) struct WorkerArgs {
    kind: StoreKind,
    folder: PathBuf,
    number: usize,
    seed_node: Option<String>,
}

/// Runs a worker.
pub(crate) fn main(WorkerArgs { kind, folder, number, seed_node }: WorkerArgs) -> ExitCode {
    rpcnet_tests::process::exit_with_parent();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let serve = serve(kind, &folder, number, seed_node);
    let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(serve));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("worker {number}: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn serve(
    kind: StoreKind,
    folder: &Path,
    process: usize,
    seed_node: Option<String>,
) -> Result<(), Box<dyn Error>> {
    let service = PaymentsServer::new(LoggingPayments { log: LogWriter::open(folder)?, process });
    let server = database::add_store(Server::builder().service(service), kind, folder, process).await?;
    let method = if kind == StoreKind::Postgres { "Ledger/pay" } else { "Payments/pay" };
    let server = server.slots("payments", 1, [method]).layer_once(quota(method));

    let Some(seed_node) = seed_node else {
        let server = server.bind(socket_address(folder)).await?;
        // The parent process waits for this line.
        println!("ready");
        server.serve().await;
        return Ok(());
    };
    let server = server.bind("127.0.0.1:0").await?;
    let (address, handle) = (server.local_addr(), server.handle());
    tokio::spawn(server.serve());
    let node = ClusterMembership::builder().bind_addr("127.0.0.1:0").seeds([seed_node]).label(label(process));
    drain_at_sigterm(node.advertise(address).join().await?, &handle).await
}

fn quota(method: &'static str) -> AuthorizeLayer {
    AuthorizeLayer::new(move |request| match request.method() == method && fastrand::u8(..50) == 0 {
        true => Err(Status::new(Reason::QuotaExceeded, Executed::No, "too many calls")),
        false => Ok(()),
    })
}

async fn drain_at_sigterm(node: ClusterMembership, server: &ServerHandle) -> Result<(), Box<dyn Error>> {
    let mut terminate = signal(SignalKind::terminate())?;
    println!("ready");
    terminate.recv().await;
    node.drain(server, DRAIN_TIMEOUT).await;
    Ok(())
}
