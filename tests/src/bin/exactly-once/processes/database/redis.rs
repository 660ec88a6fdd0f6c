//! Redis with the settings that lose no record: each write is on disk and on the replica before it counts.

use std::time::{Duration, Instant};

use fastrand::Rng;
use rpcnet::store::{RedisSettings, RedisStore, StoreError};
use rpcnet_postgres::test_proxy::TestProxy;
use rpcnet_tests::redis::{self, RedisNode, ReplicatedRedis};

use super::{Database, lease_parameter, stall_duration};
use crate::store::StoreKind;

/// The time for which a new worker tries to connect. An overloaded machine can cause a failover at any time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn start(kind: StoreKind) -> Result<Box<dyn Database>, String> {
    if !redis::is_installed() {
        return Err("install the packages `redis-server` and `redis-sentinel`".to_owned());
    }

    Ok(match kind {
        StoreKind::RedisSentinel => Box::new(ReplicatedRedis::with_sentinels("")),
        StoreKind::RedisCluster => Box::new(ReplicatedRedis::cluster("")),
        _ => {
            let server = RedisNode::start(redis::DURABLE);
            Box::new(SingleRedis { network: TestProxy::start(server.socket(), Duration::ZERO), server })
        }
    })
}

pub(super) async fn open_store(url: &str) -> Result<RedisStore, StoreError> {
    let started_at = Instant::now();
    loop {
        match RedisStore::connect(url, RedisSettings::default()).await {
            Err(_) if started_at.elapsed() < CONNECT_TIMEOUT => {
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            result => return result,
        }
    }
}

struct SingleRedis {
    server: RedisNode,
    network: TestProxy,
}

impl Database for SingleRedis {
    fn url(&self) -> String {
        format!("redis://{}?{}", self.network.address(), lease_parameter())
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        self.server.kill();
        std::thread::sleep(Duration::from_millis(rng.u64(0..1_000)));
        self.server.start_again();
        Ok(())
    }

    fn maintain(&mut self, round: u64, rng: &mut Rng) -> &'static str {
        if round.is_multiple_of(2) {
            self.network.silence_open_connections();
            return "silent connections";
        }
        stall(&self.server, rng)
    }
}

impl Database for ReplicatedRedis {
    fn url(&self) -> String {
        format!("{}?replicas=1&{}", self.url(), lease_parameter())
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        match rng.u32(0..3) {
            0 => self.crash_primary(),
            1 => self.stall_primary(),
            _ => self.pair[rng.usize(0..2)].start_again(),
        }
        self.wait_until_stable();
        Ok(())
    }

    fn maintain(&mut self, round: u64, rng: &mut Rng) -> &'static str {
        let event = if round.is_multiple_of(2) {
            self.switch_over();
            "switchover"
        } else {
            stall(&self.pair[self.wait_until_stable()], rng)
        };
        self.wait_until_stable();
        event
    }
}

fn stall(server: &RedisNode, rng: &mut Rng) -> &'static str {
    server.pause();
    std::thread::sleep(stall_duration(rng));
    server.resume();
    "stall"
}
