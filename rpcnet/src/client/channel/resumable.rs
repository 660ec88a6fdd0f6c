//! The channel's part of resumable streams: reports a server that drains, is silent, or cannot continue a stream.
//!
//! The keepalive must be patient with a silent server, because it fails each call of the connection. Such a stream loses nothing if it
//! moves.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::super::{in_flight::InFlightCall, probe::ConnectionProbe, resume::schedule::IDLE_PROGRESS_TIME};
use crate::{
    base::{Executed, Reason, ResponseKind, ResumeMark, Status},
    call::{Failure, FailureKind, Reply},
    streaming::Streaming,
};

/// The server gets a ping after one or two such intervals without any data.
const CHECK_INTERVAL: Duration = Duration::from_millis(1500);

const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits for the response, and watches its stream.
pub(super) async fn await_response(call: InFlightCall, mark: ResumeMark) -> Result<Reply, Failure> {
    let connection = call.probe();
    let server = call.probe();
    let mut reply = call.await.inspect_err(|failure| {
        if matches!(failure.kind, FailureKind::NotExecuted(_)) {
            mark.handle_not_executed();
        }
    })?;

    if reply.response.kind == ResponseKind::Ok {
        mark.move_when(move || server.is_server_draining());
    } else if mark.is_repeat() {
        // The method has accepted this stream before, and is safe to repeat. In this form, a cluster client tries other workers
        // before it returns the error.
        return Err(Failure::not_executed(reply.response));
    }

    reply.response.items = reply.response.items.map(|items| end_after_silence(items, connection));
    Ok(reply)
}

/// Watches a stream once it has made progress. A server that blocks while it prepares the first item could otherwise never send it.
fn end_after_silence(mut items: Streaming<Bytes>, connection: ConnectionProbe) -> Streaming<Bytes> {
    let (progress, has_item) = tokio::sync::oneshot::channel();
    let mut progress = Some(progress);

    items = items.try_map(move |item| {
        progress.take().map(|progress| progress.send(()));
        Ok(item)
    });
    items.abort_on(async move {
        let _ = timeout(IDLE_PROGRESS_TIME, has_item).await;
        wait_for_silence(&connection).await
    })
}

async fn wait_for_silence(connection: &ConnectionProbe) -> Status {
    loop {
        let since = Instant::now();
        sleep(CHECK_INTERVAL).await;
        if connection.has_received_since(since) {
            continue;
        }

        let is_unanswered = timeout(PING_TIMEOUT, connection.pong(connection.ping())).await.is_err();
        if is_unanswered && !connection.has_received_since(since) {
            // The call that resumes the stream must not use this connection.
            connection.avoid_if_silent_since(since);

            let message = format!("the server has not replied to a ping for {PING_TIMEOUT:?}");
            return Status::new(Reason::ConnectionLost, Executed::Yes, message);
        }
    }
}
