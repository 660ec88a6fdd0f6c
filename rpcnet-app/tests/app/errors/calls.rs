//! Each way in which a call can end.

use std::error::Error;

use rpcnet::{
    Executed, Reason, Status,
    layer::TraceLayer,
    metrics::{Side, call_durations},
};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::*;

#[derive(Debug, Serialize, Deserialize)]
enum ShopError {
    NotFound(String),
    Database(String),
}

#[derive(Debug, thiserror::Error)]
#[error("cannot save the order")]
struct SaveError(#[source] std::io::Error);

#[rpc_trait]
trait Shop {
    async fn find(&self, number: usize) -> Result<(), ShopError> {
        Err(match number % 100 {
            99 => ShopError::Database("deadlock".into()),
            _ => ShopError::NotFound("x".repeat(number % 100)),
        })
    }

    async fn cancel(&self, number: usize) -> rpcnet::Result<()> {
        Err(format!("order {number}: {}", if number % 100 == 99 { "deadlock" } else { "not found" }).into())
    }

    async fn export(&self, fails: bool) -> rpcnet::Result<Streaming<u8>> {
        let (sender, items) = Streaming::channel(1);
        sender.send(1).await?;
        if fails {
            sender.fail(Status::new(Reason::StreamAborted, Executed::Yes, "the cursor is lost"));
        } else {
            sender.finish();
        }
        Ok(items)
    }

    async fn follow(&self) -> rpcnet::Result<Streaming<u8>> {
        let (sender, items) = Streaming::channel(1);
        sender.fail(Status::with_code(
            rpcnet::Code::Unavailable,
            Reason::Unauthenticated,
            Executed::Yes,
            "expired",
        ));
        Ok(items)
    }

    async fn save(&self) -> rpcnet::Result<()> {
        Err(SaveError(std::io::Error::other("the disk is full")).into())
    }

    async fn convert(&self) -> rpcnet::Result<()> {
        sleep(6 * SECOND).await;
        Ok(())
    }

    async fn save_elsewhere(&self) -> rpcnet::Result<()>;
    async fn order(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

impl Shop for ShopClient<ResilientClient> {
    async fn save_elsewhere(&self) -> rpcnet::Result<()> {
        Ok(Self::save(self).await?)
    }

    async fn order(&self, _: Uuid) -> rpcnet::Result<()> {
        Ok(Self::convert(self).await?)
    }
}

async fn start() -> (RunningApp, ResilientClient, ShopClient<ResilientClient>) {
    let app = TestNetwork::new()
        .app(1, &[])
        .with_server(|server| server.layer(TraceLayer::new()))
        .bind()
        .await
        .unwrap();
    let (client, shop) = (app.client(), ShopClient::new(app.client()));
    (RunningApp::start(app.service(ShopServer::new(shop.clone()))).await, client, shop)
}

#[tokio::test(start_paused = true)]
async fn a_frequent_error_does_not_hide_a_rare_one() {
    let (log, (_worker, _, shop)) = (Warnings::capture(), start().await);
    for number in 0..300 {
        shop.find(number).await.unwrap_err();
        shop.cancel(number).await.unwrap_err();
    }

    assert_contains(log.lines_with("deadlock").concat(), &["Shop/find", "Database", "Shop/cancel"]);
    assert!(log.lines_with("handler returned").len() <= 10, "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn a_failed_stream_is_logged_and_counted_but_not_a_complete_or_dropped_one() {
    let (log, (_worker, client, shop)) = (Warnings::with_level(tracing::Level::DEBUG), start().await);
    let read = async |fails| {
        let mut items = shop.export(fails).await.unwrap();
        while items.next().await.is_some() {}
    };
    read(true).await;
    read(false).await;
    drop(shop.export(false).await);

    assert_contains(
        log.lines_with("a response stream failed").concat(),
        &["WARN", "Shop/export", "the cursor is lost"],
    );
    assert_contains(log.lines_with("rpcnet::span").concat(), &["STREAM_ERROR"]);
    for side in [Side::Server, Side::Client] {
        let counts = call_durations(side).into_iter().filter(|calls| &*calls.method == "Shop/export");
        assert_eq!(
            Vec::from_iter(counts.map(|calls| (calls.status_code, calls.count()))),
            [("OK", 3), ("STREAM_ERROR", 1)]
        );
    }

    let answer = why_during(&client, "Shop/export", async || read(true).await).await;
    assert_contains(answer, &["fails 100 % of the calls to Shop/export"]);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_ends_for_a_fresh_token_has_not_failed() {
    let (log, (_worker, _, shop)) = (Warnings::capture(), start().await);

    shop.follow().await.unwrap().next().await.unwrap().unwrap_err();
    assert_eq!(log.lines_with("Shop/follow"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_a_slow_dependency_cause_one_warning_with_both_methods() {
    // The second client has a timeout of its own.
    for (deadline, event) in [(5 * SECOND, "a call timed out"), (30 * SECOND, "a slow call was cancelled")] {
        let (log, (_worker, _, shop)) = (Warnings::with_level(tracing::Level::INFO), start().await);
        let shop = shop.with(CallOptions::new().timeout(deadline));

        let order =
            async |shop: ShopClient<ResilientClient>| timeout(5 * SECOND, shop.order(Uuid::new_v4())).await;
        JoinSet::from_iter(std::iter::repeat_n(shop, 50).map(order)).join_all().await;
        sleep(5 * SECOND).await;

        let lines = log.lines_with(event);
        assert_eq!(lines.len(), 1, "{}", log.text());
        assert_contains(&lines[0], &["WARN", "Shop/order", "for Shop/convert"]);
        assert_contains(log.lines_with("used most of its timeout").concat(), &["Shop/convert", "6.0s"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_causes_of_an_error_reach_the_caller_through_source_and_through_another_tier() {
    let (_worker, _, shop) = start().await;

    for error in [shop.save().await.unwrap_err(), shop.save_elsewhere().await.unwrap_err()] {
        let chain = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
        assert_eq!(
            Vec::from_iter(chain.map(ToString::to_string)),
            ["cannot save the order", "the disk is full"]
        );
    }
}
