//! The context of a call: metadata, trace, deadline and cancellation.

use std::{sync::Arc, time::Duration};

use rpcnet::{Metadata, TraceContext};
use rpcnet_app::prelude::*;
use tokio::sync::Notify;

#[rpc_trait]
trait Invoices {
    /// The server creates `ctx`. The client's method does not have this parameter.
    #[rpc(read)]
    async fn list(&self, ctx: Context) -> rpcnet::Result<String>;

    #[rpc(read)]
    async fn trace(&self) -> rpcnet::Result<Option<String>>;
}

/// A function that a handler calls can read the context without a parameter.
fn current_trace() -> Option<TraceContext> {
    Context::current()?.trace()
}

impl Invoices for InvoiceService {
    // ANCHOR: read
    async fn list(&self, ctx: Context) -> rpcnet::Result<String> {
        let tenant = ctx.metadata().get("tenant").ok_or_else(|| AppError::msg("missing metadata: tenant"))?;
        Ok(format!("the invoices of {tenant}"))
    }
    // ANCHOR_END: read

    async fn trace(&self) -> rpcnet::Result<Option<String>> {
        Ok(current_trace().map(|trace| trace.to_string()))
    }
}

struct InvoiceService;

#[tokio::test]
async fn a_client_sends_metadata_and_a_trace() -> rpcnet::Result<()> {
    let invoices = InvoicesClient::in_process(InvoiceService);
    // ANCHOR: metadata
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let metadata = Metadata::new().with("tenant", "acme")?;
    let for_acme = invoices.with(CallOptions::new().metadata(metadata).trace(trace.parse()?));
    // ANCHOR_END: metadata

    assert_eq!(for_acme.list().await?, "the invoices of acme");
    assert_eq!(for_acme.trace().await?.as_deref(), Some(trace));
    assert_eq!(invoices.list().await.unwrap_err().to_string(), "missing metadata: tenant");
    Ok(())
}

#[rpc_trait]
trait Reports {
    #[rpc(read)]
    async fn time_remaining(&self, ctx: Context) -> rpcnet::Result<Option<Duration>>;

    #[rpc(read)]
    async fn render(&self, ctx: Context) -> rpcnet::Result<()>;
}

struct ReportService {
    stopped: Arc<Notify>,
}

impl Reports for ReportService {
    async fn time_remaining(&self, ctx: Context) -> rpcnet::Result<Option<Duration>> {
        Ok(ctx.time_remaining())
    }

    // ANCHOR: spawned
    async fn render(&self, ctx: Context) -> rpcnet::Result<()> {
        let stopped = Arc::clone(&self.stopped);
        // The server drops this `read` when its call is cancelled, but not the task that it spawns.
        let task = tokio::spawn(async move {
            tokio::select! {
                () = render_pages() => {}
                () = ctx.cancelled() => stopped.notify_one(),
            }
        });
        Ok(task.await?)
    }
    // ANCHOR_END: spawned
}

async fn render_pages() {
    std::future::pending::<()>().await;
}

fn report_client() -> (ReportsClient<rpcnet::InProcessChannel>, Arc<Notify>) {
    let stopped = Arc::new(Notify::new());
    (ReportsClient::in_process(ReportService { stopped: Arc::clone(&stopped) }), stopped)
}

#[tokio::test(start_paused = true)]
async fn a_handler_sees_the_remaining_time() -> rpcnet::Result<()> {
    let (reports, _) = report_client();
    assert_eq!(reports.time_remaining().await?, Some(Duration::from_secs(10))); // the default

    let reports = reports.with(CallOptions::new().timeout(Duration::from_secs(2)));
    assert_eq!(reports.time_remaining().await?, Some(Duration::from_secs(2)));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn dropping_the_call_cancels_it() {
    let (reports, stopped) = report_client();
    let result = tokio::time::timeout(Duration::from_secs(1), reports.render()).await;
    assert!(result.is_err()); // `timeout` has dropped the future of the call
    stopped.notified().await; // the task of the handler was notified
}
