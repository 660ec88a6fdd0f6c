//! Finds the server that accepts the writes of a store, and connects to it.
//!
//! All keys of a store are in one slot, so Redis Cluster also needs only one connection. `ClusterConnection` of redis-rs does not
//! fit: it reconnects on its own, but `WAIT` confirms only the writes of its own connection.

use std::{
    path::Path,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, ConnectionInfo, ErrorKind, InfoDict,
    RedisError, RedisResult, TlsCertificates, Value, aio::MultiplexedConnection,
};
use tokio::{task::JoinSet, time::Instant};

use super::{
    location::{Location, SentinelLocation},
    sentinels::{Report, SentinelReports},
    settings::RedisSettings,
};
use crate::base::text;

/// The pause between two requests to a sentinel. Without `replicas`, a planned failover loses the records of about this time.
const SENTINEL_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which a retry waits for the reports of the sentinels.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(1);

/// A connection to the server that accepts writes.
#[derive(Clone)]
pub(super) struct Primary {
    pub(super) connection: MultiplexedConnection,
    address: ConnectionAddr,
}

pub(super) struct Discovery {
    location: Location,
    settings: RedisSettings,
    /// In a cluster: the primary and the replicas of the slot at the last search. They can replace seeds that have failed.
    shard: Mutex<Vec<ConnectionAddr>>,
    reports: SentinelReports,
}

impl Discovery {
    pub(super) fn new(location: Location, settings: &RedisSettings) -> Arc<Self> {
        if location.uses_tls() {
            // redis-rs uses the provider of the process, and panics if there is none and rustls has both ring and AWS-LC. An
            // error means that the program has installed one.
            let _ = crate::transport::tls::provider().install_default();
        }

        let discovery = Arc::new(Self {
            location,
            settings: settings.clone(),
            shard: Mutex::default(),
            reports: SentinelReports::default(),
        });
        if discovery.location.sentinel.is_some() {
            for seed in &discovery.location.seeds {
                tokio::spawn(watch_sentinel(Arc::downgrade(&discovery), seed.addr().clone()));
            }
        }
        discovery
    }

    /// Returns whether the sentinels name another primary by now.
    pub(super) fn is_replaced(&self, primary: &Primary) -> bool {
        self.reports.latest_primary().is_some_and(|latest| latest != primary.address)
    }

    /// Asks the sentinels whose reports are older than `time`. Does nothing without sentinels.
    pub(super) async fn update_reports(self: &Arc<Self>, time: Instant) {
        let sentinels = self.location.seeds.iter().filter(|_| self.location.sentinel.is_some());

        let mut requests = JoinSet::new();
        for seed in sentinels.filter(|seed| self.reports.is_outdated(seed.addr(), time)) {
            let (discovery, address) = (Arc::clone(self), seed.addr().clone());
            requests.spawn(async move { discovery.update_report(&address).await });
        }
        let _ = tokio::time::timeout(REPORT_WAIT_MAX, requests.join_all()).await;
    }

    async fn update_report(&self, address: &ConnectionAddr) {
        if let Some(sentinel) = &self.location.sentinel {
            // The search for the primary reports the errors.
            let _ = self.ask_sentinel(address, sentinel, self.reports.connection(address)).await;
        }
    }

    /// Asks all known servers at the same time, so that one that does not respond causes no delay.
    pub(super) async fn connect_to_primary(self: &Arc<Self>) -> RedisResult<Primary> {
        let mut addresses: Vec<_> = self.location.seeds.iter().map(|seed| seed.addr().clone()).collect();
        for address in self.shard.lock().iter() {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }

        let mut searches = JoinSet::new();
        for address in addresses {
            let discovery = Arc::clone(self);
            searches.spawn(async move { discovery.search_from(address).await });
        }

        let mut errors = Vec::new();
        while let Some(result) = searches.join_next().await {
            match result {
                Ok(Ok(primary)) => return Ok(primary),
                Ok(Err(error)) => errors.push(error),
                Err(aborted) => errors.push(std::io::Error::other(aborted).into()),
            }
        }

        // The error of a server that has responded is more specific than that of an unreachable one.
        Err(errors.into_iter().min_by_key(RedisError::is_io_error).expect("a location has a seed"))
    }

    async fn search_from(&self, address: ConnectionAddr) -> RedisResult<Primary> {
        if let Some(sentinel) = &self.location.sentinel {
            let named = self.ask_sentinel(&address, sentinel, None).await?;
            let mut primary = self.connect(self.reports.latest_primary().unwrap_or(named)).await?;

            // Not `ROLE`, which a user without the category `dangerous` lacks. The store needs `INFO` anyway.
            let info: InfoDict =
                redis::cmd("INFO").arg("replication").query_async(&mut primary.connection).await?;
            return match info.get::<String>("role").as_deref() {
                Some("master") => Ok(primary),
                _ => Err((ErrorKind::Client, "the server that the sentinels name is not a primary").into()),
            };
        }

        let mut server = self.connect(address.clone()).await?;
        let info: InfoDict = redis::cmd("INFO").query_async(&mut server.connection).await?;
        match info.get::<String>("redis_mode").as_deref() {
            Some("sentinel") => {
                Err(configuration_error("the server is a sentinel: use a URL with `redis+sentinel://`"))
            }
            _ if info.get("cluster_enabled") == Some(1) => {
                self.connect(self.ask_cluster_node(&address, &mut server.connection).await?).await
            }
            _ if self.location.seeds.len() > 1 => Err(configuration_error(
                "the URL has several hosts, but they are not a Redis Cluster: name one server, or use `redis+sentinel://`",
            )),
            _ => Ok(server),
        }
    }

    /// Returns the primary that a sentinel names, and keeps its report. Opens a new connection unless `idle` works.
    async fn ask_sentinel(
        &self,
        address: &ConnectionAddr,
        sentinel: &SentinelLocation,
        idle: Option<MultiplexedConnection>,
    ) -> RedisResult<ConnectionAddr> {
        let request = |connection| Report::request(connection, address, &sentinel.primary_name);
        let report = async {
            // A closed connection must not count as a failure of its sentinel: retries would then skip it.
            if let Some(connection) = idle
                && let Ok(report) = request(connection).await
            {
                return Ok(report);
            }

            let info = self.location.seeds[0].clone().set_addr(address.clone());
            request(self.open(info.set_redis_settings(sentinel.login.clone())).await?).await
        };

        let report = report.await;
        self.reports.set(address, report.as_ref().ok().cloned());
        Ok(report?.primary)
    }

    /// Returns the primary of the store's slot, as the node at `address` sees it.
    async fn ask_cluster_node(
        &self,
        address: &ConnectionAddr,
        node: &mut MultiplexedConnection,
    ) -> RedisResult<ConnectionAddr> {
        let prefix = &self.settings.prefix;
        let hash_tag = prefix.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
        if hash_tag.is_none_or(|(tag, _)| tag.is_empty()) {
            return Err(configuration_error(
                "in Redis Cluster, `prefix` needs a hash tag: put a name in braces, as in `{rpcnet}`",
            ));
        }

        let slot: i64 = redis::cmd("CLUSTER").arg("KEYSLOT").arg(prefix).query_async(node).await?;
        let ranges: Vec<Vec<Value>> = redis::cmd("CLUSTER").arg("SLOTS").query_async(node).await?;
        let nodes = ranges.iter().find_map(|range| match &range[..] {
            [Value::Int(first), Value::Int(last), nodes @ ..] if (*first..=*last).contains(&slot) => {
                Some(nodes)
            }
            _ => None,
        });

        // The primary is the first node.
        let shard: Option<Vec<_>> =
            nodes.and_then(|nodes| nodes.iter().map(|node| node_address(node, address)).collect());
        let primary = shard.iter().flatten().next().cloned();
        let primary = primary
            .ok_or_else(|| configuration_error("no node of the cluster serves the slot of `prefix`"))?;

        *self.shard.lock() = shard.unwrap_or_default();
        Ok(primary)
    }

    async fn connect(&self, address: ConnectionAddr) -> RedisResult<Primary> {
        let connection = self.open(self.location.seeds[0].clone().set_addr(address.clone())).await?;
        Ok(Primary { connection, address })
    }

    async fn open(&self, info: ConnectionInfo) -> RedisResult<MultiplexedConnection> {
        let client = match self.certificates()? {
            Some(certificates) => Client::build_with_tls(info, certificates)?,
            None => Client::open(info)?,
        };

        let timeout = Some(self.settings.timeout).filter(|timeout| !timeout.is_zero());
        let config =
            AsyncConnectionConfig::new().set_connection_timeout(timeout).set_response_timeout(timeout);
        client.get_multiplexed_async_connection_with_config(&config).await
    }

    /// Reads the files for TLS, so that each new connection uses renewed certificates. Returns `None` without TLS.
    fn certificates(&self) -> RedisResult<Option<TlsCertificates>> {
        let RedisSettings { tls_roots, tls_certificate_and_key, .. } = &self.settings;
        if !self.location.uses_tls() {
            return match tls_roots.is_some() || tls_certificate_and_key.is_some() {
                true => Err(configuration_error(
                    "the settings have files for TLS, but the URL does not start with `rediss`",
                )),
                false => Ok(None),
            };
        }

        let root_cert = tls_roots.as_deref().map(|roots| read_file(roots, "`tls_roots`")).transpose()?;
        let client_tls = match tls_certificate_and_key {
            Some((certificate, key)) => Some(ClientTlsConfig {
                client_cert: read_file(certificate, "`tls_certificate`")?,
                client_key: read_file(key, "`tls_key`")?,
            }),
            None => None,
        };
        Ok(Some(TlsCertificates { client_tls, root_cert }))
    }
}

/// Keeps the report of a sentinel current until the store is dropped.
async fn watch_sentinel(discovery: Weak<Discovery>, address: ConnectionAddr) {
    while let Some(discovery) = discovery.upgrade() {
        discovery.update_report(&address).await;

        drop(discovery);
        tokio::time::sleep(SENTINEL_INTERVAL).await;
    }
}

/// Converts a node in the reply to `CLUSTER SLOTS`. A node without a host is at the host of the node that was asked.
fn node_address(node: &Value, asked: &ConnectionAddr) -> Option<ConnectionAddr> {
    let [node_host, Value::Int(node_port), ..] = node.as_sequence()? else { return None };

    let mut address = asked.clone();
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) = &mut address else {
        // A cluster that is reached through a Unix socket has a single node.
        return Some(address);
    };

    *port = u16::try_from(*node_port).ok()?;
    if let Value::BulkString(name) = node_host
        && !name.is_empty()
    {
        *host = String::from_utf8(name.clone()).ok()?;
    }
    Some(address)
}

fn read_file(path: &Path, setting: &str) -> RedisResult<Vec<u8>> {
    // The parser would skip an item that follows a byte order mark.
    let content = text::read(path).map(String::into_bytes);

    content.map_err(|error| {
        let path = text::shown_path(path, setting);
        (ErrorKind::InvalidClientConfig, "cannot read a file for TLS", format!("{}: {error}", path.display()))
            .into()
    })
}

fn configuration_error(message: &'static str) -> RedisError {
    (ErrorKind::InvalidClientConfig, message).into()
}
