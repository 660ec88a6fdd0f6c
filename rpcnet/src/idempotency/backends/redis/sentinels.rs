//! The reports of the sentinels about the primary.
//!
//! After `SENTINEL FAILOVER`, the former primary accepts writes for about 10 s, and then discards them. Its connections get no error
//! until then, so only the sentinels reveal the change.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use redis::{ConnectionAddr, ErrorKind, RedisResult, aio::MultiplexedConnection};
use tokio::time::Instant;

/// The last report of each sentinel, by its address, or `None` if the last request has failed.
#[derive(Debug, Default)]
pub(super) struct SentinelReports(Mutex<BTreeMap<String, Option<Report>>>);

#[derive(Debug, Clone)]
pub(super) struct Report {
    pub(super) primary: ConnectionAddr,
    /// Each failover has a greater one.
    epoch: u64,
    /// The sentinel that leads a failover has the new epoch before it names the new primary.
    is_settled: bool,
    requested_at: Instant,
    /// The connection for the next request.
    connection: MultiplexedConnection,
}

impl SentinelReports {
    pub(super) fn set(&self, sentinel: &ConnectionAddr, report: Option<Report>) {
        self.0.lock().insert(sentinel.to_string(), report);
    }

    /// Returns the connection of the last request, unless that has failed.
    pub(super) fn connection(&self, sentinel: &ConnectionAddr) -> Option<MultiplexedConnection> {
        Some(self.0.lock().get(&sentinel.to_string())?.as_ref()?.connection.clone())
    }

    /// Returns whether a sentinel has not reported since `time`. One that has failed does not count: it would delay each retry.
    pub(super) fn is_outdated(&self, sentinel: &ConnectionAddr, time: Instant) -> bool {
        match self.0.lock().get(&sentinel.to_string()) {
            Some(Some(report)) => report.requested_at < time,
            Some(None) => false,
            None => true,
        }
    }

    /// Returns the primary after the latest failover that any sentinel has reported.
    pub(super) fn latest_primary(&self) -> Option<ConnectionAddr> {
        let reports = self.0.lock();
        let latest = reports.values().flatten().max_by_key(|report| (report.epoch, report.is_settled))?;
        Some(latest.primary.clone())
    }
}

impl Report {
    /// Asks the sentinel at `address` for the primary with this name.
    pub(super) async fn request(
        mut sentinel: MultiplexedConnection,
        address: &ConnectionAddr,
        name: &str,
    ) -> RedisResult<Self> {
        let requested_at = Instant::now();
        let primaries: Vec<HashMap<String, String>> =
            redis::cmd("SENTINEL").arg("MASTERS").query_async(&mut sentinel).await?;

        let fields = primaries.iter().find(|fields| fields.get("name").is_some_and(|found| found == name));
        fields.and_then(|fields| Self::parse(fields, address, requested_at, sentinel)).ok_or_else(|| {
            (ErrorKind::InvalidClientConfig, "the sentinel monitors no primary of this name: check the URL")
                .into()
        })
    }

    /// The primary uses TLS if the sentinel does.
    fn parse(
        fields: &HashMap<String, String>,
        sentinel: &ConnectionAddr,
        requested_at: Instant,
        connection: MultiplexedConnection,
    ) -> Option<Self> {
        let mut primary = sentinel.clone();
        let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) = &mut primary
        else {
            return None;
        };
        host.clone_from(fields.get("ip")?);
        *port = fields.get("port")?.parse().ok()?;

        // Other implementations of the protocol, such as proxies, have no epochs.
        let epoch = fields.get("config-epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or_default();
        let is_settled = !fields.get("flags").is_some_and(|flags| flags.contains("failover_in_progress"));
        Some(Self { primary, epoch, is_settled, requested_at, connection })
    }
}
