//! The example code of the chapter on load.

#![expect(dead_code, reason = "`main` reads the environment, which a test cannot set")]

// ANCHOR: slots
use std::time::Duration;

use rpcnet_app::prelude::*;
use tokio::time::sleep;

#[rpc_trait]
trait Media {
    #[rpc(idempotent, timeout = "1m")]
    async fn render(&self, scene: u64) -> rpcnet::Result<()>;

    /// Fills the cache. It can be repeated later.
    #[rpc(idempotent, timeout = "1m", priority = "low")]
    async fn prerender(&self, scene: u64) -> rpcnet::Result<()>;

    #[rpc(idempotent)]
    async fn invalidate(&self, scene: u64) -> rpcnet::Result<()>;
}

struct MediaService;

impl Media for MediaService {
    async fn render(&self, _scene: u64) -> rpcnet::Result<()> {
        sleep(Duration::from_secs(1)).await; // the work
        Ok(())
    }

    async fn prerender(&self, scene: u64) -> rpcnet::Result<()> {
        self.render(scene).await
    }

    async fn invalidate(&self, _scene: u64) -> rpcnet::Result<()> {
        Ok(())
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let app = App::from_env()?.bind().await?;
    app.service(MediaServer::new(MediaService))
        .slots("gpu", 2, ["Media/render", "Media/prerender"]) // two calls of both methods together
        .run()
        .await?;
    Ok(())
}
// ANCHOR_END: slots

use tokio::time::Instant;

async fn render_or_placeholder(media: &MediaClient<AnyChannel>, scene: u64) -> rpcnet::Result<&'static str> {
    // ANCHOR: rejected
    match media.render(scene).await {
        Ok(()) => Ok("scene.png"),
        Err(error) if error.reason() == Some(Reason::Overloaded) => Ok("placeholder.png"),
        Err(error) => Err(error.into()),
    }
    // ANCHOR_END: rejected
}

#[tokio::test(start_paused = true)]
async fn waiting_calls_start_in_the_order_of_their_priorities() -> rpcnet::Result<()> {
    let server = Server::builder().service(MediaServer::new(MediaService));
    let media = MediaClient::new(server.slots("gpu", 1, ["Media/render", "Media/prerender"]).in_process()?);
    // ANCHOR: priority
    let urgent = media.with(CallOptions::new().priority(Priority::High));
    // ANCHOR_END: priority

    let (start, step) = (Instant::now(), Duration::from_millis(10));
    let ends = tokio::try_join!(
        end_in_seconds(start, Duration::ZERO, media.render(1)),
        end_in_seconds(start, step, media.prerender(2)),
        end_in_seconds(start, 2 * step, media.render(3)),
        end_in_seconds(start, 3 * step, urgent.render(4)),
        end_in_seconds(start, 4 * step, media.invalidate(5)),
    )?;

    assert_eq!(ends, (1, 4, 3, 2, 0));
    Ok(())
}

/// Makes a call after `delay`, and returns the time from `start` to its end.
async fn end_in_seconds<E>(
    start: Instant,
    delay: Duration,
    call: impl Future<Output = Result<(), E>>,
) -> Result<u64, E> {
    sleep(delay).await;
    call.await?;
    Ok(start.elapsed().as_secs())
}
