//! Real Redis servers for tests: a single one, a pair with sentinels, and a cluster.

mod node;

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

pub use self::node::RedisNode;
use self::node::{free_address, free_port_at};

/// The settings with which a restart loses no record.
pub const DURABLE: &str = "appendonly yes\nappendfsync always";

/// The time after which a primary counts as failed.
const FAILURE_MILLIS: u32 = 1_000;

/// Generous, because a sentinel on an overloaded machine does nothing for 30 s.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Blocks until `condition` is true. Panics after two minutes.
pub fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let started_at = Instant::now();
    while !condition() {
        assert!(started_at.elapsed() < WAIT_TIMEOUT, "timed out before {description}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A primary with one replica, and the processes that decide on a failover. All methods block, and panic if they fail.
#[derive(Debug)]
pub struct ReplicatedRedis {
    /// The two servers that have the records.
    pub pair: [RedisNode; 2],
    /// Three sentinels, or two further primaries of the cluster.
    pub voters: Vec<RedisNode>,
    is_cluster: bool,
}

impl ReplicatedRedis {
    /// The name of the primary at the sentinels.
    pub const PRIMARY_NAME: &str = "records";

    /// Starts the pair and three sentinels. `settings` apply to all processes.
    pub fn with_sentinels(settings: &str) -> Self {
        let primary = start_server(free_address(), settings);
        let (ip, port) = (primary.address().ip(), primary.address().port());
        let replica = start_server(free_address(), &format!("{settings}\nreplicaof {ip} {port}"));
        wait_until("the replica is in sync", || replica.has_info(&["master_link_status:up"]));

        let name = Self::PRIMARY_NAME;
        let start_sentinel = |_| {
            let address = free_address();
            let settings = format!(
                "{settings}\nsentinel announce-ip {}\nsentinel monitor {name} {ip} {port} 2\n\
                 sentinel down-after-milliseconds {name} {FAILURE_MILLIS}\nsentinel failover-timeout {name} 3000",
                address.ip()
            );

            let sentinel = RedisNode::start_program("redis-sentinel", address, &settings);
            // With the defaults, a former primary becomes a replica after about 10 s.
            sentinel.run("SENTINEL DEBUG info-period 500 publish-period 250");
            sentinel
        };

        let redis = Self {
            pair: [primary, replica],
            voters: (0..3).map(start_sentinel).collect(),
            is_cluster: false,
        };
        redis.wait_until_stable();
        redis
    }

    /// Starts a cluster in which the pair has all slots except 0 and 1. `settings` apply to all processes.
    pub fn cluster(settings: &str) -> Self {
        let start_node = || {
            let address = free_address();
            let bus = std::iter::repeat_with(|| free_port_at(address.ip()))
                .find(|bus| *bus != address)
                .expect("a port");
            let settings = format!(
                "{settings}\ncluster-enabled yes\ncluster-announce-ip {}\ncluster-port {}\n\
                 cluster-node-timeout {FAILURE_MILLIS}\ncluster-replica-validity-factor 0",
                address.ip(),
                bus.port()
            );
            (start_server(address, &settings), format!("{} {} {}", address.ip(), address.port(), bus.port()))
        };
        let [(primary, meet), (replica, _), (first, _), (second, _)] = [(); 4].map(|()| start_node());

        primary.run("CLUSTER ADDSLOTSRANGE 2 16383");
        first.run("CLUSTER ADDSLOTS 0");
        second.run("CLUSTER ADDSLOTS 1");
        for node in [&replica, &first, &second] {
            node.run(&format!("CLUSTER MEET {meet}"));
        }

        let replicate = format!("CLUSTER REPLICATE {}", primary.command("CLUSTER MYID"));
        wait_until("the replica knows its primary", || replica.command(&replicate) == "OK");

        let redis = Self { pair: [primary, replica], voters: vec![first, second], is_cluster: true };
        redis.wait_until_stable();
        redis
    }

    /// Returns the URL for a store. It names only the voters.
    pub fn url(&self) -> String {
        let hosts: Vec<_> = self.voters.iter().map(|node| node.address().to_string()).collect();
        match self.is_cluster {
            true => format!("redis://{}", hosts.join(",")),
            false => format!("redis+sentinel://{}/{}", hosts.join(","), Self::PRIMARY_NAME),
        }
    }

    /// Waits until the replica is in sync and all voters know both servers. Returns the index of the primary in `pair`.
    pub fn wait_until_stable(&self) -> usize {
        let mut primary = None;
        wait_until("the primary and its replica are stable", || {
            primary = (0..2).find(|index| self.is_stable(&self.pair[*index], &self.pair[1 - index]));
            primary.is_some()
        });
        primary.expect("the wait has ended")
    }

    fn is_stable(&self, primary: &RedisNode, replica: &RedisNode) -> bool {
        let is_in_sync = primary.has_info(&["role:master", "state=online"])
            && replica.has_info(&[
                "master_link_status:up",
                "aof_rewrite_in_progress:0",
                "aof_rewrite_scheduled:0",
            ]);

        let is_known_to = |node: &RedisNode| match self.is_cluster {
            true => {
                let nodes = node.command("CLUSTER NODES");
                let is_replica =
                    |line: &str| line.contains(&replica.address().to_string()) && line.contains("slave");
                nodes.lines().count() == 4
                    && nodes.lines().any(is_replica)
                    && !nodes.contains("fail")
                    && node.command("CLUSTER INFO").contains("cluster_state:ok")
            }
            false => {
                let replicas = node.command(&format!("SENTINEL REPLICAS {}", Self::PRIMARY_NAME));
                node.has_info(&[&format!("status=ok,address={},slaves=1,sentinels=3", primary.address())])
                    && replicas.contains("flags\nslave\n")
                    && replicas.contains("master-link-status\nok")
            }
        };

        let cluster_members = self.pair.iter().filter(|_| self.is_cluster);
        is_in_sync && self.voters.iter().chain(cluster_members).all(is_known_to)
    }

    /// Waits until the server with this index in `pair` is a primary.
    pub fn wait_for_promotion(&self, index: usize) {
        wait_until("the replica is promoted", || self.pair[index].has_info(&["role:master"]));
    }

    /// Kills the primary, and starts it again after the failover.
    pub fn crash_primary(&mut self) {
        let primary = self.wait_until_stable();
        self.pair[primary].kill();
        self.wait_for_promotion(1 - primary);
        self.pair[primary].start_again();
    }

    /// Pauses the primary until the failover. It then executes the commands that it has received meanwhile.
    pub fn stall_primary(&self) {
        let primary = self.wait_until_stable();
        self.pair[primary].pause();
        self.wait_for_promotion(1 - primary);
        self.pair[primary].resume();
    }

    /// Promotes the replica while the primary runs, as before a maintenance.
    pub fn switch_over(&self) {
        let replica = &self.pair[1 - self.wait_until_stable()];
        wait_until("the replica is promoted", || {
            let is_promoted = replica.has_info(&["role:master"]);
            match (is_promoted, self.is_cluster) {
                (true, _) => {}
                (false, true) => _ = replica.command("CLUSTER FAILOVER"),
                (false, false) => {
                    _ = self.voters[0].command(&format!("SENTINEL FAILOVER {}", Self::PRIMARY_NAME));
                }
            }
            is_promoted
        });
    }
}

fn start_server(address: SocketAddr, settings: &str) -> RedisNode {
    let settings = format!(
        "save \"\"\n{DURABLE}\nreplica-announce-ip {}\nrepl-diskless-sync-delay 0\n{settings}",
        address.ip()
    );
    RedisNode::start_program("redis-server", address, &settings)
}
