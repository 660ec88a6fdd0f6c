//! The memory with which a durable method refuses large arguments.

use rpcnet::{Reason, prelude::*};

use crate::{ALLOCATOR, in_own_process};

const MESSAGE_BYTES: usize = 15_000_000;

#[rpc_trait]
trait Orders {
    #[rpc(durable)]
    async fn place(&self, request_id: Uuid, note: String, flags: Vec<bool>) -> rpcnet::Result<()>;
}

impl Orders for () {
    async fn place(&self, _request_id: Uuid, _note: String, _flags: Vec<bool>) -> rpcnet::Result<()> {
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
        let (note, flags) = ("\u{1}".repeat(characters), vec![false; flags]);
        let message_bytes = note.len() + flags.len();

        ALLOCATOR.reset_peak_usage();
        let before = ALLOCATOR.current_usage();
        let error = orders.place(Uuid::new_v4(), note, flags).await.unwrap_err();
        let bytes = ALLOCATOR.peak_usage() - before;

        assert_eq!(error.reason(), Some(Reason::MessageTooLarge));
        assert!(bytes < 4 * message_bytes + (4 << 20), "{bytes} bytes for a message of {message_bytes}");
    }
}
