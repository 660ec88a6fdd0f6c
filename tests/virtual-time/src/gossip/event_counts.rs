//! Counters of the events and faults of a run. They show that the faults of a scenario really happened.

/// The counters of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventCounts {
    /// Events taken from the event queue.
    pub events: u64,
    /// Datagrams sent.
    pub datagrams: u64,
    /// Datagrams lost through packet loss, a blocked link or a full socket buffer.
    pub datagrams_lost: u64,
    /// Datagrams that arrived twice.
    pub datagrams_duplicated: u64,
    /// Datagrams that were delayed, so that later ones may have overtaken them.
    pub datagrams_delayed: u64,
    /// Datagrams that the receiver rejected.
    pub datagrams_rejected: u64,
    /// Stream requests sent.
    pub streams: u64,
    /// Stream requests whose connection was refused or not possible.
    pub streams_failed: u64,
    /// Hosts that went down.
    pub crashes: u64,
    /// Processes that ended while their host kept running.
    pub exits: u64,
    /// Processes that were started again.
    pub restarts: u64,
    /// Processes that left the cluster gracefully.
    pub leaves: u64,
    /// Processes that were paused.
    pub stalls: u64,
    /// Hosts that were suspended.
    pub suspensions: u64,
    /// Packets that a firewall rejected.
    pub packets_rejected: u64,
    /// Blocked links, splits, and nodes with packet loss.
    pub network_faults: u64,
}

impl EventCounts {
    /// Returns all counters that are not zero, in one line.
    pub fn summary_line(&self) -> String {
        let counts = [
            ("events", self.events),
            ("datagrams", self.datagrams),
            ("lost", self.datagrams_lost),
            ("duplicated", self.datagrams_duplicated),
            ("delayed", self.datagrams_delayed),
            ("rejected", self.datagrams_rejected),
            ("streams", self.streams),
            ("streams_failed", self.streams_failed),
            ("crashes", self.crashes),
            ("exits", self.exits),
            ("restarts", self.restarts),
            ("leaves", self.leaves),
            ("stalls", self.stalls),
            ("suspensions", self.suspensions),
            ("packets_rejected", self.packets_rejected),
            ("network_faults", self.network_faults),
        ];
        let nonzero = counts.iter().filter(|(_, count)| *count > 0);
        nonzero.map(|(name, count)| format!("{name}={count}")).collect::<Vec<_>>().join(" ")
    }
}
