//! Runs a test with several seeds, and prints how to repeat a failed run.

use std::{
    future::Future,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

/// The environment variable that selects a single seed.
const SEED_VARIABLE: &str = "RPCNET_SEED";

/// Runs a test once for each seed, on the current thread, in a new tokio runtime with a paused clock.
///
/// The test gets the seed for its [`TestCluster`](super::TestCluster). The seed also determines the random numbers that the
/// crates use for jitter, load balancing and gossip.
///
/// If a run panics, this function prints the command that repeats the run, and passes the panic on. If the environment
/// variable `RPCNET_SEED` is set, only that seed is run.
///
/// ```
/// use rpcnet_cluster::testkit::{TestCluster, for_each_seed};
///
/// for_each_seed(0..3, |seed| async move {
///     let cluster = TestCluster::new(seed);
///     cluster.set_loss(0.05);
///     // Start the apps, and call them.
/// });
/// ```
///
/// # Panics
///
/// Panics if the test panics, if it is called within a tokio runtime, or if `RPCNET_SEED` is not a whole number.
pub fn for_each_seed<T, F>(seeds: impl IntoIterator<Item = u64>, test: T)
where
    T: Fn(u64) -> F,
    F: Future<Output = ()>,
{
    match seed_from_env() {
        Some(seed) => run_with_seed(seed, &test),
        None => seeds.into_iter().for_each(|seed| run_with_seed(seed, &test)),
    }
}

fn seed_from_env() -> Option<u64> {
    let value = std::env::var(SEED_VARIABLE).ok()?;
    Some(
        value
            .trim()
            .parse()
            .unwrap_or_else(|_| panic!("invalid seed {value:?} in {SEED_VARIABLE}: use a whole number")),
    )
}

fn run_with_seed<F: Future<Output = ()>>(seed: u64, test: &impl Fn(u64) -> F) {
    // The crates take random numbers from the generator of this thread unless they have their own seed.
    fastrand::seed(seed);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let runtime =
        runtime.expect("creating a single-threaded runtime fails only without free file descriptors");
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| runtime.block_on(test(seed)))) {
        let name = std::thread::current().name().unwrap_or_default().to_owned();
        eprintln!("to repeat this run: {SEED_VARIABLE}={seed} cargo test {name}");
        resume_unwind(panic);
    }
}
