//! The limits for the 512 MiB and the four threads in `deploy/kubernetes.yaml`.

use rpcnet::Limits;
use rpcnet_app::prelude::*;

// ANCHOR: limits
/// A quarter of the memory.
const REQUEST_BYTES_MAX: usize = 128 << 20;

/// A decoded value can take 32 times the size of its message, on each thread. That is a second quarter, or half with the
/// spare capacity of its lists.
const MESSAGE_BYTES_MAX: u32 = 1 << 20;

pub(crate) fn limit(settings: AppBuilder) -> AppBuilder {
    let mut limits = Limits::default();
    limits.message_bytes_max = MESSAGE_BYTES_MAX;
    settings.with_server(move |server| server.limits(limits).request_bytes_max(REQUEST_BYTES_MAX))
}
// ANCHOR_END: limits
