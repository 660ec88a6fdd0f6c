//! A long job that reports its progress.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum ReportProgress {
    PageRendered { page: u32, pages: u32 },
    Finished { url: String },
}

#[rpc_trait]
trait Reports {
    /// Renders a report. The last item of the stream has its URL.
    async fn render(&self, pages: u32) -> rpcnet::Result<Streaming<ReportProgress>>;
}

// ANCHOR: service
impl Reports for ReportService {
    async fn render(&self, pages: u32) -> rpcnet::Result<Streaming<ReportProgress>> {
        let (sender, progress) = Streaming::channel(16);
        let service = self.clone();
        tokio::spawn(async move {
            for page in 1..=pages {
                service.render_page(page).await;
                if sender.send(ReportProgress::PageRendered { page, pages }).await.is_err() {
                    return; // the client has cancelled the call or disconnected
                }
            }
            let url = "https://reports.example/7.pdf".to_owned();
            if sender.send(ReportProgress::Finished { url }).await.is_ok() {
                sender.finish(); // marks the stream as complete
            }
        });
        Ok(progress)
    }
}
// ANCHOR_END: service

#[derive(Clone, Default)]
struct ReportService {
    rendered_pages: Arc<AtomicU32>,
}

impl ReportService {
    async fn render_page(&self, page: u32) {
        tokio::time::sleep(Duration::from_secs(20)).await;
        self.rendered_pages.store(page, Ordering::SeqCst);
    }
}

// ANCHOR: client
/// Waits for a report, and returns its URL.
async fn render_report<C: rpcnet::CallInvoker>(
    reports: &ReportsClient<C>,
    pages: u32,
) -> rpcnet::Result<String> {
    let mut progress = reports.render(pages).await?;
    while let Some(update) = progress.next().await {
        match update? {
            ReportProgress::PageRendered { page, pages } => println!("page {page} of {pages}"),
            ReportProgress::Finished { url } => return Ok(url),
        }
    }
    Err(AppError::msg("the stream ended without a URL"))
}
// ANCHOR_END: client

#[tokio::test(start_paused = true)]
async fn the_client_gets_progress_and_then_the_result() -> rpcnet::Result<()> {
    let reports = ReportsClient::in_process(ReportService::default());
    assert_eq!(render_report(&reports, 30).await?, "https://reports.example/7.pdf");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_job_stops_when_the_client_drops_the_stream() -> rpcnet::Result<()> {
    let service = ReportService::default();
    let reports = ReportsClient::in_process(service.clone());
    let mut progress = reports.render(30).await?;
    progress.next().await.transpose()?;
    drop(progress);
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(service.rendered_pages.load(Ordering::SeqCst), 2);
    Ok(())
}
