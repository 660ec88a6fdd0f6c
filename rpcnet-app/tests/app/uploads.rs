//! More uploads at once than a client has room for.

use std::{future::poll_fn, pin::pin, time::Duration};

use rpcnet_app::prelude::*;
use tokio::{task::JoinSet, time::sleep};

#[rpc_trait]
trait Files {
    async fn put(&self, parts: Streaming<u64>) -> rpcnet::Result<u64>;
}

impl Files for () {
    async fn put(&self, mut parts: Streaming<u64>) -> rpcnet::Result<u64> {
        let first = parts.next().await.transpose()?;
        sleep(Duration::from_millis(300)).await;
        Ok(first.unwrap_or(0))
    }
}

/// Returns how often the client has polled these uploads together.
async fn polls_of(uploads: u64) -> u64 {
    let cluster = TestCluster::new(1);
    let wire = |settings: AppBuilder| async {
        rpcnet::Result::<_>::Ok(settings.bind().await?.service(FilesServer::new(())))
    };
    cluster.app("files").start(wire).await.unwrap();

    let caller = cluster.app("caller").connect().await.unwrap();
    let files = FilesClient::new(caller.client());
    files.put(Streaming::empty()).await.unwrap();

    let upload = |number| {
        let files = files.clone();
        async move {
            let (mut call, mut polls) = (pin!(files.put(Streaming::iter([number]))), 0);
            let counted = poll_fn(|cx| {
                polls += 1;
                call.as_mut().poll(cx)
            });
            assert_eq!(counted.await.unwrap(), number);
            polls
        }
    };
    JoinSet::from_iter((0..uploads).map(upload)).join_all().await.into_iter().sum()
}

/// A client has room for 4 096. If each free place woke all waiting uploads, their work would grow with the square of their number.
#[tokio::test(start_paused = true)]
async fn the_work_per_waiting_upload_does_not_grow_with_their_number() {
    let [none, few, many] = [polls_of(4_000).await, polls_of(8_000).await, polls_of(16_000).await];

    let [few, many] = [(few - none) / 4_000, (many - none) / 12_000];
    assert!(many <= few + 1, "{few} polls per waiting upload, and then {many}");
}
