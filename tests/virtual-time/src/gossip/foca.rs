//! Runs foca in the simulator for comparison, with its settings for a LAN.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use foca::{
    Config, Foca as Machine, Identity, NoCustomBroadcast, Notification, PostcardCodec, Runtime, Timer,
};
use rand::SeedableRng;
use rand::rngs::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

use super::protocol_core::{
    Action, MemberVersion, ProcessConfig, ProtocolCore, RequestFailure, ViewChange, ViewChangeKind,
};

/// The smallest cluster size for which foca's settings are computed.
const PRESET_NODES_MIN: usize = 2;
/// The interval at which a node announces itself to its seeds until it knows a member. foca does not repeat this itself.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);

/// A foca node.
pub struct Foca {
    machine: Machine<FocaIdentity, PostcardCodec, Xoshiro256PlusPlus, NoCustomBroadcast>,
    runtime: FocaRuntime,
    node: u32,
    seeds: Vec<u32>,
    next_announce: Option<Instant>,
    /// The visible nodes, with the version of the identity that was reported last.
    visible_nodes: BTreeMap<u32, u32>,
}

/// The identity of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FocaIdentity {
    node: u32,
    addr: u32,
    /// The start number of the process in the upper half, the number of renewals in the lower.
    packed_version: u32,
}

impl Identity for FocaIdentity {
    type Addr = u32;

    fn renew(&self) -> Option<Self> {
        Some(Self { packed_version: self.packed_version + 1, ..*self })
    }

    fn addr(&self) -> u32 {
        self.addr
    }

    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.packed_version > adversary.packed_version
    }
}

/// Collects the outputs and timers of foca.
#[derive(Default)]
struct FocaRuntime {
    now: Option<Instant>,
    actions: VecDeque<Action>,
    notifications: VecDeque<(ViewChangeKind, FocaIdentity)>,
    timers: BinaryHeap<Reverse<ScheduledTimer>>,
    sequence: u64,
}

struct ScheduledTimer {
    at: Instant,
    sequence: u64,
    timer: Timer<FocaIdentity>,
}

impl PartialEq for ScheduledTimer {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.sequence) == (other.at, other.sequence)
    }
}
impl Eq for ScheduledTimer {}
impl PartialOrd for ScheduledTimer {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for ScheduledTimer {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

impl Runtime<FocaIdentity> for FocaRuntime {
    fn notify(&mut self, notification: Notification<'_, FocaIdentity>) {
        match notification {
            Notification::MemberUp(identity) => {
                self.notifications.push_back((ViewChangeKind::Joined, *identity));
            }
            Notification::MemberDown(identity) => {
                self.notifications.push_back((ViewChangeKind::Failed, *identity));
            }
            Notification::Rename(_, identity) => {
                self.notifications.push_back((ViewChangeKind::MetadataChanged, *identity));
            }
            _ => {}
        }
    }

    fn send_to(&mut self, to: FocaIdentity, data: &[u8]) {
        self.actions.push_back(Action::Send { to: to.addr, bytes: data.to_vec() });
    }

    fn submit_after(&mut self, timer: Timer<FocaIdentity>, after: Duration) {
        let Some(now) = self.now else { return };
        self.sequence += 1;
        self.timers.push(Reverse(ScheduledTimer { at: now + after, sequence: self.sequence, timer }));
    }
}

impl ProtocolCore for Foca {
    type Shared = ();

    const NAME: &'static str = "foca";
    const DATAGRAM_OVERHEAD: usize = 28;
    const DATAGRAM_MAX: usize = 1_400;
    const INVARIANTS_REQUIRED: bool = false;

    fn describe_settings(nodes: usize) -> String {
        format!(
            "foca 2.0.0 with new_lan({nodes}): {:?}; identities renew themselves, nodes announce themselves to the seed \
             every second until they know a member; not encrypted, includes 28 bytes of headers per datagram",
            lan_config(nodes)
        )
    }

    fn new(config: &ProcessConfig, (): &()) -> Self {
        let identity =
            FocaIdentity { node: config.node, addr: config.addr, packed_version: config.start_number << 16 };
        let rng = Xoshiro256PlusPlus::seed_from_u64(config.seed);
        Self {
            machine: Machine::new(identity, lan_config(config.node_count), rng, PostcardCodec),
            runtime: FocaRuntime::default(),
            node: config.node,
            seeds: Vec::new(),
            next_announce: None,
            visible_nodes: BTreeMap::new(),
        }
    }

    fn join(&mut self, now: Instant, seeds: &[u32]) {
        self.seeds = seeds.to_vec();
        self.runtime.now = Some(now);
        let joined = ViewChange {
            kind: ViewChangeKind::Joined,
            node: self.node,
            version: self.version(),
            degraded: false,
        };
        self.runtime.actions.push_back(Action::ViewChanged(joined));
        self.announce(now);
    }

    fn handle_datagram(&mut self, now: Instant, _from: u32, bytes: &[u8]) -> bool {
        self.runtime.now = Some(now);
        let accepted = self.machine.handle_data(bytes, &mut self.runtime).is_ok();
        self.process_notifications();
        accepted
    }

    fn handle_stream_request(&mut self, _now: Instant, _bytes: &[u8]) -> Option<Vec<u8>> {
        None
    }

    fn handle_stream_reply(&mut self, _now: Instant, _id: u64, _result: Result<Vec<u8>, RequestFailure>) {}

    fn handle_timeout(&mut self, now: Instant) {
        self.runtime.now = Some(now);
        while self.runtime.timers.peek().is_some_and(|Reverse(next)| next.at <= now) {
            if let Some(Reverse(next)) = self.runtime.timers.pop() {
                // foca returns an error for timers that are obsolete.
                let _ = self.machine.handle_timer(next.timer, &mut self.runtime);
            }
        }
        if self.next_announce.is_some_and(|at| at <= now) {
            self.announce(now);
        }
        self.process_notifications();
    }

    fn leave(&mut self, now: Instant) {
        self.runtime.now = Some(now);
        // An error means that there was no member to notify.
        let _ = self.machine.leave_cluster(&mut self.runtime);
        self.process_notifications();
        self.next_announce = None;
        self.runtime.timers.clear();
        self.runtime.actions.push_back(Action::LeaveCompleted);
    }

    fn poll_action(&mut self) -> Option<Action> {
        self.runtime.actions.pop_front()
    }

    fn next_timeout(&self) -> Option<Instant> {
        let timer = self.runtime.timers.peek().map(|Reverse(next)| next.at);
        timer.into_iter().chain(self.next_announce).min()
    }

    fn version(&self) -> MemberVersion {
        member_version(self.machine.identity())
    }

    fn is_visible(&self, node: u32) -> bool {
        node == self.node || self.visible_nodes.contains_key(&node)
    }
}

impl Foca {
    fn announce(&mut self, now: Instant) {
        self.next_announce = None;
        if self.machine.num_members() > 0 || self.seeds.is_empty() {
            return;
        }
        self.next_announce = Some(now + ANNOUNCE_INTERVAL);
        for &seed in &self.seeds {
            let seed = FocaIdentity { node: u32::MAX, addr: seed, packed_version: 0 };
            // It only fails if the message does not fit into a packet.
            let _ = self.machine.announce(seed, &mut self.runtime);
        }
    }

    /// Converts notifications to view changes. foca reports identities, of which a node can have several; a view contains a node
    /// once.
    fn process_notifications(&mut self) {
        while let Some((kind, identity)) = self.runtime.notifications.pop_front() {
            let visible_version = self.visible_nodes.get(&identity.node).copied();
            let kind = match kind {
                ViewChangeKind::Joined if visible_version.is_none() => ViewChangeKind::Joined,
                ViewChangeKind::Joined | ViewChangeKind::MetadataChanged if visible_version.is_some() => {
                    ViewChangeKind::MetadataChanged
                }
                // The failure of an identity that was replaced does not concern the node.
                ViewChangeKind::Failed
                    if visible_version.is_some_and(|version| version <= identity.packed_version) =>
                {
                    ViewChangeKind::Failed
                }
                _ => continue,
            };
            match kind {
                ViewChangeKind::Failed => self.visible_nodes.remove(&identity.node),
                _ => self.visible_nodes.insert(identity.node, identity.packed_version),
            };
            let change =
                ViewChange { kind, node: identity.node, version: member_version(&identity), degraded: false };
            self.runtime.actions.push_back(Action::ViewChanged(change));
        }
    }
}

fn member_version(identity: &FocaIdentity) -> MemberVersion {
    MemberVersion {
        generation: u64::from(identity.packed_version >> 16),
        incarnation: u64::from(identity.packed_version & 0xffff),
    }
}

fn lan_config(nodes: usize) -> Config {
    let nodes = u32::try_from(nodes.max(PRESET_NODES_MIN)).ok().and_then(NonZeroU32::new);
    Config::new_lan(nodes.expect("the number of nodes is between 2 and 2²⁰"))
}
