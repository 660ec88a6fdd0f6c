//! Resumable streams at the HTTP port.

use std::sync::Arc;

use rpcnet::{prelude::*, schema::Schema};
use tokio::sync::Notify;

use crate::support::{RunningApp, app, assert_contains, http_with, patient};

const FOLLOW: &str = "POST /api/Prices/follow";
const START: &str = "Rpcnet-Resume: *\r\n";
const SHORT_DRAIN: (&str, &str) = ("RPCNET_DRAIN_SECONDS", "1");
const HANDOVER: [&str; 4] = ["rpcnet-resume: accepted", "data: 7", "event: error", r#""reason":"Draining""#];

#[rpc_trait]
trait Prices {
    #[rpc(read, resume = "after")]
    async fn follow(&self, after: Option<u32>) -> rpcnet::Result<Streaming<u32>>;
}

/// Sends one price, and then waits.
struct Ticker(Arc<Notify>);

impl Prices for Ticker {
    async fn follow(&self, _: Option<u32>) -> rpcnet::Result<Streaming<u32>> {
        let ((sender, prices), has_sent) = (Streaming::channel(1), Arc::clone(&self.0));
        tokio::spawn(async move {
            // The second item needs the room of the first one.
            if sender.send(7).await.is_ok() && sender.send(8).await.is_ok() {
                has_sent.notify_one();
                sender.closed().await;
            }
        });
        Ok(prices)
    }
}

async fn start_worker() -> (RunningApp, Arc<Notify>) {
    let has_sent = Arc::new(Notify::new());
    let service = PricesServer::new(Ticker(Arc::clone(&has_sent)));
    (RunningApp::start(app(&[SHORT_DRAIN]).bind().await.unwrap().service(service)).await, has_sent)
}

#[tokio::test]
async fn a_draining_worker_hands_the_stream_of_an_http_client_over() {
    let (worker, has_sent) = start_worker().await;
    let address = worker.http.clone();

    let stop = async {
        has_sent.notified().await;
        worker.stop().await
    };
    let (response, report) = tokio::join!(http_with(&address, FOLLOW, START), stop);
    assert_contains(response, &HANDOVER);
    assert_eq!(report.calls_aborted, 0);
}

#[tokio::test]
async fn a_forwarded_stream_is_handed_over_when_its_worker_or_its_gateway_stops() {
    for stops_gateway in [true, false] {
        let (worker, has_sent) = start_worker().await;
        let gateway = app(&[("RPCNET_SEEDS", &worker.seed), SHORT_DRAIN]);
        let gateway = gateway.with_http(|http| Ok(http.forwarded_services(Schema::of::<PricesClient>())));
        let gateway = gateway.join().await.unwrap();
        gateway.http().set_client(&patient(&gateway.client()));
        let address = gateway.http().local_addr().to_string();

        let mut worker = Some(worker);
        let stop = async {
            has_sent.notified().await;
            if let Some(worker) = worker.take_if(|_| !stops_gateway) {
                assert_eq!(worker.stop().await.calls_aborted, 0);
            }
        };
        let (response, result) = tokio::join!(http_with(&address, FOLLOW, START), gateway.run_until(stop));
        assert_contains(response, &HANDOVER);
        result.unwrap();
    }
}

#[tokio::test]
async fn a_continuation_at_another_position_is_rejected() {
    let (worker, _) = start_worker().await;

    let response = http_with(&worker.http, FOLLOW, "Rpcnet-Resume: after.offset\r\n").await;
    assert_contains(response, &["rpcnet-executed: no", "does not resume its stream at `after.offset`"]);
}
