//! Runs many seeds in parallel and returns their results in the order of the seeds, so that the output is always the same.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;

use rpcnet_simulators::gossip::{ProtocolCore, SimulationResult, run};

use super::args::Args;

/// Runs all seeds and calls `handle_result` with each result, in the order of the seeds.
///
/// Each thread runs one simulation at a time, so the number of simulations in memory is the number of cores.
///
/// # Errors
///
/// Returns the first error of a run or of `handle_result`. Simulations that are already running still run to their end.
pub(crate) fn sweep<C: ProtocolCore>(
    args: &Args,
    mut handle_result: impl FnMut(SimulationResult) -> Result<(), String>,
) -> Result<(), String> {
    let Range { start, end } = args.seeds();
    let next_seed = AtomicU64::new(start);
    thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for _ in 0..thread_count(end - start) {
            let (sender, next_seed) = (sender.clone(), &next_seed);
            scope.spawn(move || {
                loop {
                    let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                    // The receiver is dropped after the first error.
                    if seed >= end || sender.send((seed, run::<C>(&args.simulation_config(seed)))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        let (mut next, mut finished) = (start, BTreeMap::new());
        for (seed, result) in results {
            finished.insert(seed, result);
            while let Some(result) = finished.remove(&next) {
                handle_result(result?)?;
                next += 1;
            }
        }
        Ok(())
    })
}

fn thread_count(seeds: u64) -> u64 {
    thread::available_parallelism().map_or(1, |cores| cores.get() as u64).min(seeds)
}
