//! Ends the streams of a call when its credentials expire.

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};

use crate::{
    base::{Code, Executed, Reason, ResumeMark, Status},
    call::Context,
    streaming::Streaming,
};

/// A client resumes a stream any number of times after `Unavailable`, but gives up on a handler that repeats `Unauthenticated`.
pub(super) fn expiry_code(context: &Context) -> Code {
    if ResumeMark::of(context.metadata()).is_some() { Code::Unavailable } else { Code::Unauthenticated }
}

pub(super) fn end_at_expiry(
    items: Option<Streaming<Bytes>>,
    expiry: Option<(std::time::Instant, Code)>,
) -> Option<Streaming<Bytes>> {
    let Some((at, code)) = expiry else { return items };
    let at = Instant::from_std(at);
    // A layer that accepts expired credentials would cause an endless loop.
    let code = if Instant::now() < at { code } else { Code::Unauthenticated };

    let message = "the credentials of the stream have expired; call again with fresh ones";
    let expired = move || Status::with_code(code, Reason::Unauthenticated, Executed::Yes, message);

    // The timer alone would not end a stream whose items are always ready.
    let items = items?.try_map(move |item| if Instant::now() < at { Ok(item) } else { Err(expired()) });
    Some(items.abort_on(async move {
        sleep_until(at).await;
        expired()
    }))
}
