//! Redis with the settings that lose no record: each write is on disk and on the replica before it counts.

use std::time::{Duration, Instant};

use fastrand::Rng;
use rpcnet::store::{RedisSettings, RedisStore, StoreError};
use rpcnet_tests::redis::{self, RedisNode, ReplicatedRedis};

use super::{super::worker::LEASE_DURATION, Database};
use crate::store::StoreKind;

/// Longer than any outage, so that no caller gets a response without a record.
const FINISH_TIMEOUT: Duration = Duration::from_secs(300);

/// The time for which a new worker tries to connect. An overloaded machine can cause a failover at any time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn start(kind: StoreKind) -> Result<Box<dyn Database>, String> {
    if !redis::is_installed() {
        return Err("install the packages `redis-server` and `redis-sentinel`".to_owned());
    }

    Ok(match kind {
        StoreKind::RedisSentinel => Box::new(ReplicatedRedis::with_sentinels("")),
        StoreKind::RedisCluster => Box::new(ReplicatedRedis::cluster("")),
        _ => Box::new(RedisNode::start(redis::DURABLE)),
    })
}

pub(super) async fn open_store(kind: StoreKind, url: &str) -> Result<RedisStore, StoreError> {
    let mut settings = RedisSettings::default();
    settings.lease = LEASE_DURATION;
    settings.finish_timeout = FINISH_TIMEOUT;
    settings.replicas = usize::from(kind != StoreKind::Redis);

    let started_at = Instant::now();
    loop {
        match RedisStore::connect(url, settings.clone()).await {
            Err(_) if started_at.elapsed() < CONNECT_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            result => return result,
        }
    }
}

impl Database for RedisNode {
    fn url(&self) -> String {
        self.url()
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.kill();
        std::thread::sleep(Duration::from_millis(rng.u64(0..1_000)));
        self.start_again();
        Ok(())
    }
}

impl Database for ReplicatedRedis {
    fn url(&self) -> String {
        self.url()
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        match rng.u32(0..4) {
            0 => self.crash_primary(),
            1 => self.stall_primary(),
            2 => self.switch_over(),
            _ => self.pair[rng.usize(0..2)].start_again(),
        }
        self.wait_until_stable();
        Ok(())
    }
}
