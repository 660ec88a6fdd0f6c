//! Ends the streams of a call when its credentials expire.

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};

use crate::{
    base::{Executed, Reason, Status},
    streaming::Streaming,
};

pub(super) fn end_at_expiry(
    items: Option<Streaming<Bytes>>,
    at: Option<std::time::Instant>,
) -> Option<Streaming<Bytes>> {
    let Some(at) = at.map(Instant::from_std) else { return items };
    let message = "the credentials of the stream have expired; call again with fresh ones";
    let expired = move || Status::new(Reason::Unauthenticated, Executed::Yes, message);

    // The timer alone would not end a stream whose items are always ready.
    let items = items?.try_map(move |item| if Instant::now() < at { Ok(item) } else { Err(expired()) });
    Some(items.abort_on(async move {
        sleep_until(at).await;
        expired()
    }))
}
