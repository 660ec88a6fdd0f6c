//! The memory that the idempotency cache of a server uses per request id.

use rpcnet::prelude::*;

use crate::{ALLOCATOR, in_own_process};

/// The number of records. The index has just doubled its capacity for them, which is the worst case per record.
const RECORDS: usize = 57_500;

/// The limit per record without its response, as documented for `CacheLimits`.
const RECORD_BYTES_MAX: usize = 100;

/// The memory of an empty response: an allocation with two reference counts.
const EMPTY_RESPONSE_BYTES: usize = 16;

#[rpc_trait]
trait Orders {
    async fn confirm(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

struct OrdersHandler;

impl Orders for OrdersHandler {
    async fn confirm(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        Ok(())
    }
}

/// Returns the memory in which the client remembers its request ids.
fn client_bytes() -> usize {
    let (before, tracker) = (ALLOCATOR.current_usage(), rpcnet::RequestIdTracker::new());
    for id in 1..=RECORDS {
        tracker.record_attempt(std::time::Instant::now(), Uuid::from_u128(id as u128), (), None);
    }
    ALLOCATOR.current_usage() - before
}

#[test]
fn a_record_uses_at_most_a_hundred_bytes_plus_its_response() {
    in_own_process(check_records);
}

#[tokio::main(flavor = "current_thread")]
async fn check_records() {
    let orders = OrdersClient::in_process(OrdersHandler);
    let before = ALLOCATOR.current_usage();
    for id in 1..=RECORDS {
        orders.confirm(Uuid::from_u128(id as u128)).await.unwrap();
    }
    let record_bytes = (ALLOCATOR.current_usage() - before - client_bytes()) / RECORDS;
    println!("{record_bytes} bytes per record, including {EMPTY_RESPONSE_BYTES} bytes for the response");
    assert!(record_bytes <= RECORD_BYTES_MAX + EMPTY_RESPONSE_BYTES, "{record_bytes} bytes per record");
    assert!(record_bytes > 40, "{record_bytes} bytes per record are less than its contents");
}
