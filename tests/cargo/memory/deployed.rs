//! The limits of the deployed example fit the memory of its container, also for a service that takes lists.

#[path = "../../../examples/src/bin/compute/memory.rs"]
mod limits;

use rpcnet::{Reason, prelude::*};
use rpcnet_app::App;

use crate::{ALLOCATOR, in_own_process};

#[rpc_trait]
trait Import {
    async fn count(&self, rows: Vec<Option<[u64; 32]>>) -> rpcnet::Result<usize>;
}

impl Import for () {
    async fn count(&self, rows: Vec<Option<[u64; 32]>>) -> rpcnet::Result<usize> {
        Ok(rows.len())
    }
}

#[test]
fn a_list_of_millions_of_empty_values_does_not_fill_the_container() {
    #[tokio::main(flavor = "current_thread")]
    async fn send_lists() {
        let settings = limits::limit(App::from_vars([("RPCNET_LABEL", "import")]).unwrap());
        let app = settings.bind().await.unwrap().service(ImportServer::new(()));
        let channel = Channel::builder(app.server().unwrap().local_addr()).connect_lazy();
        tokio::spawn(app.run_until(std::future::pending()));

        for (rows, reason) in
            [(1_000_000, Reason::UndecodableArguments), (15_000_000, Reason::MessageTooLarge)]
        {
            // In bincode, 252 starts a length of four bytes, and 0 is `None`.
            let list = [&[252][..], &u32::to_le_bytes(rows), &vec![0; rows as usize]].concat();
            let error = channel.call("Import/count", list).await.unwrap_err();

            // Four threads may take half of the memory.
            assert!(
                ALLOCATOR.peak_usage() < (256 << 20) / 4,
                "{} bytes on one thread",
                ALLOCATOR.peak_usage()
            );
            assert_eq!(error.reason(), Some(reason), "{error}");
        }
        assert!(ALLOCATOR.peak_usage() > 32_000_000, "the first list was decoded");
        assert_eq!(ImportClient::new(channel).count(vec![None; 3]).await.unwrap(), 3);
    }

    in_own_process(send_lists);
}
