//! The sizes of the values that each call of a client moves. A future is copied several times, including its unused parts.

use rpcnet::{CallInvoker, CallOptions, Request, Response, Status};

use super::test_workers::TestWorkers;
use crate::Balancer;

#[tokio::test(start_paused = true)]
async fn the_values_of_a_call_stay_small() {
    let workers = TestWorkers::with_workers([1], Balancer::default()).await;
    let request = || Request::untyped("whoami", "", CallOptions::new());

    let sizes = [
        ("options", size_of::<CallOptions>(), 32),
        ("request", size_of::<Request>(), 192),
        ("result", size_of::<Result<Response, Status>>(), 72),
        ("call of a channel", size_of_val(&workers.worker(1).endpoint().channel().invoke(request())), 608),
        ("call of a cluster", size_of_val(&workers.client().invoke(request())), 2976),
    ];
    assert!(sizes.iter().all(|(_, bytes, bytes_max)| bytes <= bytes_max), "{sizes:?}");
}
