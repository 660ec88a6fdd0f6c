//! A simulator for membership protocols: thousands of nodes in virtual time, on one thread, from one seed.
//!
//! ```text
//!   scenario ──▶ Script: start, crash, split, stall, heal …        (data, from the number of nodes and the seed)
//!                  │
//!                  ▼
//!   Simulation: EventQueue (time, sequence, node) ─▶ Host ─▶ ProtocolCore ─▶ datagrams, streams, view changes
//!     ▲                                                                         │                 │
//!     └──────────────────── Network: latency, loss, blocked links ◀─────────────┘                 ▼
//!                                                         ViewTracker, Measurements, invariants, TraceHash
//! ```
//!
//! The simulator runs any protocol that implements [`ProtocolCore`]: RpcNet's own state machine, and foca (feature `foca`) for
//! comparison. Two runs with the same scenario, number of nodes and seed have the same trace hash.

mod checks;
mod event_counts;
mod event_log;
mod event_queue;
mod exclusions;
mod faults;
#[cfg(feature = "foca")]
mod foca;
mod host;
mod invariants;
mod measurements;
mod network;
mod node_set;
mod partition_tracker;
mod protocol_core;
mod rpcnet;
mod run;
mod scenarios;
mod script;
mod seed_summary;
mod simulation;
mod simulation_result;
mod time_series;
mod trace_hash;
mod view_tracker;

pub use self::protocol_core::{
    Action, MemberVersion, ProcessConfig, ProtocolCore, RequestFailure, ViewChange, ViewChangeKind,
};
pub use event_counts::EventCounts;
#[cfg(feature = "foca")]
pub use foca::Foca;
pub use invariants::Violation;
pub use partition_tracker::PartitionReport;
pub use rpcnet::Rpcnet;
pub use run::run;
pub use scenarios::{SCENARIOS, SimulationConfig, build_script};
pub use script::{Script, ScriptAction, ScriptStep};
pub use seed_summary::summarize_seeds;
pub use simulation::Simulation;
pub use simulation_result::SimulationResult;
