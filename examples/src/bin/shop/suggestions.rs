//! Product suggestions, which several workers cache in memory.

// ANCHOR: cache
use std::{collections::HashMap, time::Duration};

use rpcnet_app::prelude::*;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

#[rpc_trait]
pub(crate) trait Suggestions {
    /// Returns products for a user, and whether they were cached.
    #[rpc(read, route = "user")]
    async fn products(&self, user: String) -> rpcnet::Result<(Vec<u64>, bool)>;
}

const AGE_MAX: Duration = Duration::from_secs(60);
const USERS_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct Cache(Mutex<HashMap<String, (Vec<u64>, Instant)>>);

impl Suggestions for Cache {
    async fn products(&self, user: String) -> rpcnet::Result<(Vec<u64>, bool)> {
        if let Some((products, stored_at)) = self.0.lock().await.get(&user)
            && stored_at.elapsed() < AGE_MAX
        {
            return Ok((products.clone(), true));
        }

        sleep(Duration::from_millis(100)).await; // a slow query of the database
        let products = vec![17, 42];

        let mut cache = self.0.lock().await;
        if cache.len() >= USERS_MAX {
            cache.clear();
        }
        cache.insert(user, (products.clone(), Instant::now()));
        Ok((products, false))
    }
}
// ANCHOR_END: cache
