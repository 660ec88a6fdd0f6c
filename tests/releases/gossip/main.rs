//! Checks that a cluster with processes of two releases never has two majorities. The script `run` builds this program.
//!
//! Arguments: the scenario, the percentage of released processes, the number of seeds, and optionally the number of nodes.

#![allow(dead_code, unused_imports, unexpected_cfgs, reason = "this program uses a part of the simulator")]

mod released;
mod gossip;

use std::{collections::BTreeMap, process::ExitCode, time::Instant};

use gossip::{Action, MemberVersion, ProcessConfig, ProtocolCore, RequestFailure, Rpcnet, SimulationConfig};

enum Mixed {
    Current(Rpcnet),
    Released(released::Rpcnet),
}

macro_rules! delegate {
    ($(fn $name:ident(self: $receiver:ty $(, $argument:ident: $type:ty)*) $(-> $result:ty)?;)*) => {$(
        fn $name(self: $receiver $(, $argument: $type)*) $(-> $result)? {
            match self {
                Self::Current(core) => core.$name($($argument),*),
                Self::Released(core) => core.$name($($argument),*),
            }
        }
    )*};
}

impl ProtocolCore for Mixed {
    type Shared = (<Rpcnet as ProtocolCore>::Shared, <released::Rpcnet as ProtocolCore>::Shared);

    const NAME: &'static str = "mixed";
    const DATAGRAM_OVERHEAD: usize = Rpcnet::DATAGRAM_OVERHEAD;
    const DATAGRAM_MAX: usize = Rpcnet::DATAGRAM_MAX;
    const INVARIANTS_REQUIRED: bool = true;

    fn describe_settings(nodes: usize) -> String {
        Rpcnet::describe_settings(nodes)
    }

    fn new(config: &ProcessConfig, (current, released): &Self::Shared) -> Self {
        if config.seed % 100 < argument(2).expect("the second argument is a percentage") {
            Self::Released(released::Rpcnet::new(config, released))
        } else {
            Self::Current(Rpcnet::new(config, current))
        }
    }

    delegate! {
        fn join(self: &mut Self, now: Instant, seeds: &[u32]);
        fn handle_datagram(self: &mut Self, now: Instant, from: u32, bytes: &[u8]) -> bool;
        fn handle_unreachable(self: &mut Self, now: Instant, addr: u32);
        fn handle_stream_request(self: &mut Self, now: Instant, bytes: &[u8]) -> Option<Vec<u8>>;
        fn handle_stream_reply(self: &mut Self, now: Instant, id: u64, result: Result<Vec<u8>, RequestFailure>);
        fn handle_timeout(self: &mut Self, now: Instant);
        fn announce_shutdown(self: &mut Self, now: Instant);
        fn leave(self: &mut Self, now: Instant);
        fn poll_action(self: &mut Self) -> Option<Action>;
        fn next_timeout(self: &Self) -> Option<Instant>;
        fn version(self: &Self) -> MemberVersion;
        fn quorum(self: &Self) -> Option<(bool, usize, usize)>;
        fn may_write(self: &Self, now: Instant) -> bool;
        fn is_visible(self: &Self, node: u32) -> bool;
    }
}

fn argument<T: std::str::FromStr>(position: usize) -> Option<T> {
    std::env::args().nth(position)?.parse().ok()
}

fn main() -> ExitCode {
    let mut violated = BTreeMap::<_, Vec<u64>>::new();
    let mut has_two_majorities = false;
    for seed in 0..argument(3).expect("the third argument is the number of seeds") {
        let scenario = argument(1).expect("the first argument is a scenario");
        let config = SimulationConfig { scenario, node_count: argument(4), seed, ..Default::default() };

        let result = gossip::run::<Mixed>(&config).expect("the scenario exists");
        has_two_majorities |= result.two_majorities > 0;
        for violation in result.violations {
            violated.entry(violation.invariant).or_default().push(seed);
        }
    }

    // The release itself breaks other invariants: it loses the quorum after kills during a drain.
    println!("violated invariants, with their seeds: {violated:?}");
    ExitCode::from(u8::from(has_two_majorities))
}
