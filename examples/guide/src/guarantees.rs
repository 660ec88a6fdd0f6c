//! The example on the page of guarantees.

use std::sync::atomic::{AtomicU64, Ordering};

use rpcnet::prelude::*;

// ANCHOR: once
#[rpc_trait]
trait Tickets {
    /// Returns the next ticket number.
    async fn issue(&self, request_id: Uuid) -> rpcnet::Result<u64>;
}

#[tokio::test]
async fn a_repeated_request_id_gets_the_first_ticket() -> rpcnet::Result<()> {
    let tickets = TicketsClient::in_process(TicketService::default());
    let (id, other_id) = (Uuid::from_u128(1), Uuid::from_u128(2));

    assert_eq!(tickets.issue(id).await?, 1);
    assert_eq!(tickets.issue(id).await?, 1); // the method has not run again
    assert_eq!(tickets.issue(other_id).await?, 2);
    Ok(())
}
// ANCHOR_END: once

#[derive(Default)]
struct TicketService(AtomicU64);

impl Tickets for TicketService {
    async fn issue(&self, _request_id: Uuid) -> rpcnet::Result<u64> {
        Ok(self.0.fetch_add(1, Ordering::Relaxed) + 1)
    }
}
