//! Redis with the settings that lose no record: each write is on disk and on the replica before it counts.

use std::time::{Duration, Instant};

use fastrand::Rng;
use rpcnet::store::{RedisSettings, RedisStore, StoreError};
use rpcnet_postgres::test_proxy::TestProxy;
use rpcnet_tests::redis::{self, RedisNode, ReplicatedRedis};

use super::{Database, lease_parameter, stall_duration};
use crate::linux::store::StoreKind;

/// The time for which a new worker tries to connect. An overloaded machine can cause a failover at any time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The network of [`RedisNode::addresses`], and that of their proxies. Both have the same length, so a replacement keeps a reply valid.
const NODE_NETWORK: &str = "127.6.3.";
const PROXY_NETWORK: &str = "127.6.4.";

pub(super) fn start(kind: StoreKind) -> Result<Box<dyn Database>, String> {
    Ok(match kind {
        StoreKind::RedisSentinel => Box::new(HostedRedis::new(ReplicatedRedis::with_sentinels(""))),
        StoreKind::RedisCluster => Box::new(HostedRedis::new(ReplicatedRedis::cluster(""))),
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

/// The workers reach each process through a proxy. The processes reach each other directly.
struct HostedRedis {
    servers: ReplicatedRedis,
    network: Vec<TestProxy>,
}

impl HostedRedis {
    fn new(servers: ReplicatedRedis) -> Self {
        let start_proxy = |node: &RedisNode| {
            let address = node.address().to_string().replace(NODE_NETWORK, PROXY_NETWORK);
            TestProxy::start_rewriting(address.parse().expect("an address"), node.socket(), name_the_proxies)
        };

        let network = servers.pair.iter().chain(&servers.voters).map(start_proxy).collect();
        Self { servers, network }
    }

    fn silence_open_connections(&self) {
        let primary = &self.servers.pair[self.servers.wait_until_stable()];
        let socket = primary.socket().display().to_string();

        let clients = primary.command("CLIENT LIST");
        let mut stores = clients.lines().filter(|client| client.contains("cmd=wait"));
        assert!(stores.all(|store| store.contains(&socket)), "a worker has bypassed the proxy: {clients}");

        self.network.iter().for_each(TestProxy::silence_open_connections);
    }
}

/// Replaces the addresses in the replies of sentinels and of cluster nodes.
fn name_the_proxies(bytes: &mut [u8]) {
    for start in 0..bytes.len() {
        if bytes[start..].starts_with(NODE_NETWORK.as_bytes()) {
            bytes[start..][..PROXY_NETWORK.len()].copy_from_slice(PROXY_NETWORK.as_bytes());
        }
    }
}

impl Database for HostedRedis {
    fn url(&self) -> String {
        let url = self.servers.url().replace(NODE_NETWORK, PROXY_NETWORK);
        format!("{url}?replicas=1&{}", lease_parameter())
    }

    fn disturb(&mut self, rng: &mut Rng) -> Result<(), String> {
        match rng.u32(0..3) {
            0 => self.servers.crash_primary(),
            1 => self.servers.stall_primary(),
            _ => self.servers.pair[rng.usize(0..2)].start_again(),
        }
        self.servers.wait_until_stable();
        Ok(())
    }

    fn maintain(&mut self, round: u64, rng: &mut Rng) -> &'static str {
        let event = match round % 3 {
            0 => {
                self.servers.switch_over();
                "switchover"
            }
            1 => stall(&self.servers.pair[self.servers.wait_until_stable()], rng),
            _ => {
                self.silence_open_connections();
                "silent connections"
            }
        };
        self.servers.wait_until_stable();
        event
    }
}

fn stall(server: &RedisNode, rng: &mut Rng) -> &'static str {
    server.pause();
    std::thread::sleep(stall_duration(rng));
    server.resume();
    "stall"
}
