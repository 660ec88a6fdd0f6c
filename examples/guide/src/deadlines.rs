//! The timeout of a method and of a call, and its way to nested calls.

use std::time::Duration;

use rpcnet::InProcessChannel;
use rpcnet_app::prelude::*;
use tokio::time::{Instant, sleep};

// ANCHOR: method
#[rpc_trait]
trait Search {
    #[rpc(read, timeout = "2s")]
    async fn find(&self, text: String) -> rpcnet::Result<Vec<String>>;
}
// ANCHOR_END: method

struct SlowSearch;

impl Search for SlowSearch {
    async fn find(&self, text: String) -> rpcnet::Result<Vec<String>> {
        sleep(Duration::from_secs(1)).await;
        Ok(vec![text])
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_call_overrides_that_of_its_method() -> rpcnet::Result<()> {
    let search = SearchClient::in_process(SlowSearch);

    // ANCHOR: call
    let impatient = search.with(CallOptions::new().timeout(Duration::from_millis(300)));

    let suggestions = match impatient.find("lamp".into()).await {
        Err(error) if error.reason() == Some(Reason::DeadlineExceeded) => Vec::new(),
        result => result?,
    };
    // ANCHOR_END: call
    assert!(suggestions.is_empty());
    assert_eq!(search.find("lamp".into()).await?, ["lamp"]);
    Ok(())
}

#[rpc_trait]
trait Shop {
    #[rpc(read)]
    async fn related(&self, ctx: Context, product: String) -> rpcnet::Result<Vec<String>>;
}

struct ShopService {
    search: SearchClient<InProcessChannel>,
}

impl Shop for ShopService {
    // ANCHOR: nested
    async fn related(&self, ctx: Context, product: String) -> rpcnet::Result<Vec<String>> {
        if ctx.time_remaining().is_some_and(|remaining| remaining < Duration::from_millis(100)) {
            return Ok(Vec::new()); // too late for a search
        }
        Ok(self.search.find(product).await?) // ends at the deadline of this call, or after its own 2 s
    }
    // ANCHOR_END: nested
}

#[tokio::test(start_paused = true)]
async fn a_handler_skips_work_that_cannot_finish() -> rpcnet::Result<()> {
    let shop = ShopClient::in_process(ShopService { search: SearchClient::in_process(SlowSearch) });
    assert_eq!(shop.related("lamp".into()).await?, ["lamp"]);

    let started_at = Instant::now();
    let impatient = shop.with(CallOptions::new().timeout(Duration::from_millis(50)));
    assert!(impatient.related("lamp".into()).await?.is_empty());
    assert_eq!(started_at.elapsed(), Duration::ZERO);
    Ok(())
}
