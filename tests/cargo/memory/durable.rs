//! The memory with which a durable method refuses large arguments.

use rpcnet::{Reason, prelude::*};

use crate::{ALLOCATOR, in_own_process};

const MESSAGE_BYTES: usize = 15_000_000;

#[rpc_trait]
trait Orders {
    #[rpc(durable)]
    async fn place(&self, request_id: Uuid, note: String, flags: Vec<bool>) -> rpcnet::Result<()>;

    async fn check(&self, request_id: Uuid, note: String, flags: Vec<bool>) -> rpcnet::Result<()>;
}

impl Orders for () {
    async fn place(&self, _request_id: Uuid, _note: String, _flags: Vec<bool>) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn check(&self, _request_id: Uuid, _note: String, _flags: Vec<bool>) -> rpcnet::Result<()> {
        Ok(())
    }
}

#[test]
fn arguments_are_refused_without_their_whole_json() {
    in_own_process(check_refusals);
}

#[tokio::main(flavor = "current_thread")]
async fn check_refusals() {
    let orders = OrdersClient::in_process(());
    orders.place(Uuid::new_v4(), "\u{1}".repeat(170_000), Vec::new()).await.unwrap();

    // In JSON, each character and each flag takes six bytes.
    for (characters, flags) in [(MESSAGE_BYTES, 0), (0, MESSAGE_BYTES / 10), (175_000, 0)] {
        let arguments = || ("\u{1}".repeat(characters), vec![false; flags]);

        // Each keyed call decodes its arguments, and compares them with those of its record.
        let (note, flags) = arguments();
        let (checked, usual_bytes) = with_peak(orders.check(Uuid::new_v4(), note, flags)).await;
        checked.unwrap();

        let (note, flags) = arguments();
        let (placed, bytes) = with_peak(orders.place(Uuid::new_v4(), note, flags)).await;
        assert_eq!(placed.unwrap_err().reason(), Some(Reason::MessageTooLarge));
        assert!(bytes < usual_bytes + (4 << 20), "{bytes} bytes, and {usual_bytes} for a keyed call");
    }
}

/// Returns the result of a call, and the most memory that it has added.
async fn with_peak<T>(call: impl Future<Output = T>) -> (T, usize) {
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    (call.await, ALLOCATOR.peak_usage() - before)
}
