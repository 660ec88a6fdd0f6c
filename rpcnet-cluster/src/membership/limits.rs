//! The limits and timing constants of the membership protocol. An input that exceeds a limit is counted or rejected.

use std::time::Duration;

// --- messages -------------------------------------------------------------------------------------------------

/// The maximum size of a datagram in bytes. It fits an IPv6 path MTU of 1 280 with IP, UDP and encryption headers.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 1_200;
/// Bytes that encryption adds to a datagram: a header of 8, a nonce of 24 and a tag of 16, minus the 9 bytes of the envelope
/// that the header replaces. Always reserved, so that the maximum size of a record does not depend on encryption.
pub(crate) const SEAL_BYTES: usize = 39;
/// The maximum size of a stream request or response in bytes. It holds about 2 000 typical records, so that the records of
/// 1 000 nodes fit into one page.
pub(crate) const STREAM_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of updates in a datagram. The size limit of 1200 bytes is normally reached first.
pub(crate) const DATAGRAM_UPDATES_MAX: usize = 64;
/// The maximum number of updates in a stream message. More than fit, since the smallest record has 40 bytes.
pub(crate) const STREAM_UPDATES_MAX: usize = 8_192;
/// The maximum generation that a process takes from its clock. Wall-clock milliseconds stay below it until the year 10 889.
pub(crate) const CLOCK_GENERATION_MAX: u64 = 1 << 48;
/// The maximum increase of a generation above [`CLOCK_GENERATION_MAX`]. A faulty node can announce a high generation of another
/// one, which then needs a higher one. With this limit, there is always a higher one: it takes 2⁴⁰ steps to reach the end.
pub(crate) const GENERATION_STEP_MAX: u64 = 1 << 24;
/// The maximum incarnation. One refutation per second reaches it after 136 years.
pub(crate) const INCARNATION_MAX: u64 = 1 << 32;
/// The maximum version of a node's tags within a generation.
pub(crate) const TAG_VERSION_MAX: u64 = 1 << 48;

// --- properties of a node: the whole record must fit into one datagram ----------------------------------------

/// The maximum length of a label in bytes.
pub(crate) const LABEL_BYTES_MAX: usize = 64;
/// The maximum length of a tag key in bytes.
pub(crate) const TAG_KEY_BYTES_MAX: usize = 64;
/// The maximum size of all tags of a node in bytes: keys, values and two bytes of framing per tag.
pub(crate) const TAGS_BYTES_MAX: usize = 640;
/// The maximum number of tags of a node.
pub(crate) const TAGS_MAX: usize = 64;

// --- memory ---------------------------------------------------------------------------------------------------

/// The maximum number of members, including failed and left ones: three times the supported cluster size of 10 000 nodes.
/// Records of further members are rejected.
pub(crate) const MEMBERS_MAX: usize = 32_768;
/// The maximum number of tombstones, which prevent an old record from reviving a removed member. If there are more, the oldest
/// are deleted.
pub(crate) const TOMBSTONES_MAX: usize = 16_384;
/// The time for which a failed member is kept, so that a host that returns within a day is recognized.
pub(crate) const FAILED_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// The time for which a member that left is kept. Longer than any message can be in flight.
pub(crate) const LEFT_RETENTION: Duration = Duration::from_secs(3600);
/// The maximum number of reports kept per suspicion. Two are enough for a failure and a third shortens the timeout. A fourth
/// compensates for the loss of one.
pub(crate) const SUSPICION_REPORTS_MAX: usize = 4;
/// Round trips kept per monitored peer. The phi paper uses 1 000; with 100, the detector adapts within two minutes.
pub(crate) const ROUND_TRIP_SAMPLES_MAX: usize = 100;
/// The maximum number of seeds.
pub(crate) const SEEDS_MAX: usize = 32;

/// The maximum number of addresses in a join request: the seeds, and members that have stopped. They take at most 5 KB.
pub(crate) const KNOWN_ADDRS_MAX: usize = 256;

/// The number of attempts during which a seed may be an outdated entry of a DNS cache. They take 38 to 76 s, and the DNS of
/// Kubernetes caches for 30 s.
pub(crate) const STALE_SEED_ATTEMPTS: u32 = 10;
/// The capacity that the output queue keeps when it is empty. No datagram causes more outputs.
pub(crate) const OUTPUTS_CAPACITY_MAX: usize = 256;
/// The maximum number of pending stream requests. Normal operation stays far below it, since each request has a timeout.
pub(crate) const STREAM_REQUESTS_MAX: usize = 128;
/// The maximum number of concurrent checks of known addresses. Many members can move at once, and the other stream requests must
/// not wait for these checks.
pub(crate) const ADDRESS_CHECKS_MAX: usize = 32;
/// The maximum number of concurrent probes on behalf of other nodes. Further requests get a negative response.
pub(crate) const RELAYED_PROBES_MAX: usize = 256;
/// The maximum number of peers with a different root hash that are tracked. A node gets about twelve messages per second.
pub(crate) const DIFFERING_PEERS_MAX: usize = 64;

// --- monitoring -----------------------------------------------------------------------------------------------

/// The number of rings, and so of observers per node. The Rapid paper shows that a few are enough to detect failures reliably.
pub(crate) const RING_COUNT: usize = 5;
/// The maximum number of peers that a node monitors when its successors on the rings do not respond. It limits the cost of a
/// network partition. If a tenth of the cluster is cut off, a node there skips nine unreachable successors per ring on average
/// before it finds a reachable one, and more than twenty in some rings.
pub(crate) const RING_MONITORS_MAX: usize = 40;
/// The maximum number of temporary monitors, which check random members and reported failures.
pub(crate) const TEMPORARY_MONITORS_MAX: usize = 16;
/// The maximum number of unanswered probes kept per peer. Four seconds of fast probing; a later response is not useful.
pub(crate) const PENDING_PROBES_MAX: usize = 16;
/// The time for which a ring looks past a failed successor, because its neighbours may be failing too.
pub(crate) const FAILED_LOOK_AHEAD_WINDOW: Duration = Duration::from_secs(30);

// --- probing --------------------------------------------------------------------------------------------------

/// The upper limit for recorded round trips. Longer ones come from pauses, which the acceptable pause already covers. Without
/// this limit, one response after 8 s among the first of a new process would delay the next suspicion by half a minute.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_millis(1_500);

/// The minimum time after which a probe is overdue, even if round trips are short and regular.
pub(crate) const OVERDUE_AFTER_MIN: Duration = Duration::from_millis(250);
/// The interval between probes of an overdue peer, which alternate between datagram and stream.
pub(crate) const REPROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The delay between the first repeated datagram and the first stream probe. Long enough for a response to the datagram, short
/// enough to detect a closed port quickly.
pub(crate) const FIRST_STREAM_PROBE_DELAY: Duration = Duration::from_millis(100);
/// The time for which an overdue peer is probed at that interval. Later it is probed once per heartbeat interval.
pub(crate) const FAST_REPROBE_DURATION: Duration = Duration::from_secs(3);
/// The delay between the oldest unanswered probe and the first indirect probe.
pub(crate) const INDIRECT_PROBE_DELAY: Duration = Duration::from_millis(500);
/// The number of helpers per indirect probe. It is k in the SWIM paper, which finds little benefit beyond 3 (§4).
pub(crate) const INDIRECT_PROBE_HELPERS: usize = 3;
/// The interval between indirect probes of the same peer.
pub(crate) const INDIRECT_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a helper reports that the target did not respond.
pub(crate) const NACK_DELAY: Duration = Duration::from_millis(400);
/// The time after which an indirect probe is evaluated: the delay of the negative response and a slow round trip.
pub(crate) const INDIRECT_PROBE_TIMEOUT: Duration = Duration::from_millis(800);
/// The time for which a successful indirect probe prevents a suspicion: two and a half intervals.
pub(crate) const REACHED_BY_HELPER_TTL: Duration = Duration::from_millis(2_500);
/// The timeout of a stream probe. It tolerates one lost SYN, which TCP repeats after a second.
pub(crate) const STREAM_PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The maximum number of concurrent stream probes per peer. One starts every half second, so three are open at a time.
pub(crate) const STREAM_PROBES_MAX: usize = 3;
/// The timeout of join and sync requests.
pub(crate) const STREAM_SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum standard deviation for φ. Round trips in a data centre vary by microseconds, but scheduling delays by tens of
/// milliseconds.
pub(crate) const SIGMA_MIN: Duration = Duration::from_millis(100);

// --- health of this node --------------------------------------------------------------------------------------

/// The worst local health score (S in the Lifeguard paper, §IV-A).
pub(crate) const LOCAL_HEALTH_MAX: u8 = 8;
/// The maximum grace period after a stall of this node. Long enough for a round of heartbeats and a refutation.
pub(crate) const STALL_GRACE_MAX: Duration = Duration::from_secs(5);
/// The number of members probed when half of the monitored peers are overdue. Even if nine tenths of the cluster are gone, one
/// of twelve is likely to respond.
pub(crate) const ISOLATION_PROBES: usize = 12;
/// The interval between the rounds of probes that check whether this node is isolated.
pub(crate) const ISOLATION_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a round without a response means that this node is isolated.
pub(crate) const ISOLATION_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval at which an isolated node checks whether it may mark its suspects as failed again.
pub(crate) const ISOLATED_RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time for which a response proves that this node is connected. It tolerates two lost packets in a row.
pub(crate) const LINK_PROOF_TTL: Duration = Duration::from_millis(1_500);

/// The number of incidents (refuted suspicions and stalls) after which a node is degraded. A healthy node on a busy host can
/// have two.
pub(crate) const DEGRADED_INCIDENTS: usize = 3;
/// The time within which [`DEGRADED_INCIDENTS`] must occur to make a node degraded.
pub(crate) const DEGRADED_INCIDENTS_WINDOW: Duration = Duration::from_secs(300);
/// Incidents that are closer together count as one. It equals the grace period after a stall, in which a node refutes the
/// suspicions that the stall caused.
pub(crate) const INCIDENT_INTERVAL_MIN: Duration = STALL_GRACE_MAX;
/// The time without an incident after which a node is no longer degraded.
pub(crate) const DEGRADED_RECOVERY_TIME: Duration = Duration::from_secs(60);

// --- suspicion ------------------------------------------------------------------------------------------------

/// The default minimum suspicion timeout. It increases with log2 of the cluster size, see `suspicion_timeout`.
pub(crate) const SUSPICION_MIN: Duration = Duration::from_secs(3);
/// The minimum suspicion timeout per doubling of the cluster size, since gossip needs more rounds in a larger cluster.
pub(crate) const SUSPICION_PER_DOUBLING: Duration = Duration::from_millis(400);
/// The ratio of the maximum to the minimum suspicion timeout (β in the Lifeguard paper, with its default).
pub(crate) const SUSPICION_MAX_MULTIPLIER: u32 = 6;
/// The maximum number of confirmations that shorten a suspicion timeout. It is K in the Lifeguard paper.
pub(crate) const CONFIRMATIONS_EXPECTED: usize = 2;
/// A member from which a message arrived within this time cannot have been silent long enough to be failed.
pub(crate) const RECENTLY_HEARD_WITHIN: Duration = Duration::from_secs(2);
/// The interval at which the timeout of a suspicion is recomputed once its minimum has passed.
pub(crate) const SUSPICION_RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The time after a refuted suspicion in which the observer does not suspect the same member by φ again. It doubles with each
/// refutation.
pub(crate) const SUSPICION_BACKOFF_MIN: Duration = Duration::from_secs(10);
/// The maximum time after a refuted suspicion in which the observer does not suspect the same member by φ again.
pub(crate) const SUSPICION_BACKOFF_MAX: Duration = Duration::from_secs(80);
/// The time without a refutation after which the backoff starts from its minimum again.
pub(crate) const SUSPICION_BACKOFF_RESET: Duration = Duration::from_secs(300);
/// The time for which a member's address is not checked again after the member has responded there. It limits the checks that two
/// processes with the same id cause.
pub(crate) const REJECTED_CLAIM_TTL: Duration = Duration::from_secs(5);
/// The time after which a node stops if another process with its id and a higher generation is a member. If the members are
/// divided, the process with the higher generation stops first, within a few seconds.
pub(crate) const DUPLICATE_STOP_DELAY: Duration = Duration::from_secs(10);
/// The minimum interval between two refutations of this node, and between two suspect notices to the same member.
pub(crate) const REFUTATION_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of suspect notices sent at once after a page of records. With the interval below, this is 320 notices or
/// 45 KB per second. In a cluster of 1 000 nodes, all of them are notified before the shortest suspicion timeout ends.
pub(crate) const SUSPECT_NOTICES_BATCH_MAX: usize = 16;
/// The interval between two batches of suspect notices.
pub(crate) const SUSPECT_NOTICES_INTERVAL: Duration = Duration::from_millis(50);

// --- gossip, anti-entropy, seeds, leaving -----------------------------------------------------------------------

/// The interval between gossip rounds while updates are pending.
pub(crate) const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
/// The number of peers per gossip round.
pub(crate) const GOSSIP_FANOUT: usize = 3;
/// The maximum number of transmissions per update, which is `3·⌈log2(N + 1)⌉` in a cluster of N nodes.
pub(crate) const TRANSMITS_MAX: u8 = 40;
/// With more pending updates than this, several datagrams go to each peer and each update is sent a third as often.
pub(crate) const GOSSIP_BACKLOG_MIN: usize = 50;
/// The number of datagrams per peer and gossip round while more than [`GOSSIP_BACKLOG_MIN`] updates are pending.
pub(crate) const GOSSIP_BACKLOG_DATAGRAMS: usize = 4;
/// The default maximum rate of gossip in bytes per second. Reached while, for example, half of 1 000 nodes fail.
pub(crate) const GOSSIP_BYTES_PER_SECOND: usize = 24_000;
/// The time for which root hashes must differ before a sync. Pending gossip explains shorter differences.
pub(crate) const SYNC_DELAY: Duration = Duration::from_secs(1);
/// The minimum interval between syncs that this node starts.
pub(crate) const SYNC_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// The number of random members with which a node syncs when the application asks for it.
pub(crate) const RESYNC_PEERS: usize = 3;
/// The delay before an unreachable seed is contacted again. It doubles with each failure.
pub(crate) const SEED_BACKOFF_MIN: Duration = Duration::from_millis(250);
/// The maximum of that delay, and so the time in which a seed is found that returns after hours.
pub(crate) const SEED_BACKOFF_MAX: Duration = Duration::from_secs(15);
/// A seed that has rejected this node counts as running until it was silent for this time. A pause or an overload of the seed
/// must not be enough for a second cluster.
pub(crate) const SEED_REJECTION_TTL: Duration = Duration::from_secs(30);
/// The interval at which a node checks whether its seeds are still responsive members.
pub(crate) const SEED_RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The number of random members that a leaving node notifies besides its observers.
pub(crate) const LEAVE_EXTRA_PEERS: usize = 3;
/// The interval at which a leave notice is repeated until it is acknowledged.
pub(crate) const LEAVE_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum time for which a leaving node waits until half of the notices are acknowledged.
pub(crate) const LEAVE_ACK_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a node that has left responds to probes, so that members without the notice do not suspect it.
pub(crate) const LEAVE_LINGER: Duration = Duration::from_secs(1);
/// The interval at which old failed and left members are removed.
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
