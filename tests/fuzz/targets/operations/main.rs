//! A client and a server connection that both follow the protocol, and arbitrary operations on both.
//!
//! Each call must end once and correctly, and items must arrive once and in order. No connection may report a protocol
//! violation, and after all calls have ended neither may hold any state.
//!
//! `rpcnet/src/wire/tests/random` checks the same properties. This target combines calls and streams, and breaks connections.
//!
//! `cargo fuzz run --fuzz-dir tests/fuzz --target-dir target/fuzz --sanitizer none operations`

#![no_main]

mod connection_pair;
mod expected_calls;
mod steps;

use arbitrary::{Arbitrary, Unstructured};
use libfuzzer_sys::fuzz_target;

use connection_pair::ConnectionPair;
use steps::Step;

fuzz_target!(|data: &[u8]| {
    let mut data = Unstructured::new(data);
    let compresses = data.len() % 2 == 1;
    let mut pair = ConnectionPair::new(compresses);
    while !data.is_empty()
        && let Ok(step) = Step::arbitrary(&mut data)
    {
        pair.run_step(step);
    }
    pair.finish();
});
