//! One worker with a store on disk, which is killed many times per second.

mod callers;

use std::{path::Path, time::Duration};

use fastrand::Rng;
use rpcnet_tests::process::Signal;
use tokio::{task::JoinSet, time::sleep};

use self::callers::RetryingCaller;
use super::{results::CallerResults, worker};
use crate::linux::store::StoreKind;

const CONCURRENT_CALLERS: u64 = 8;

/// The longest time between the start of the worker and its end.
const LIFETIME_MAX: Duration = Duration::from_millis(60);

/// Kills and restarts the worker `kills` times while callers use it.
pub(super) async fn run(
    kind: StoreKind,
    folder: &Path,
    kills: u64,
    seed: u64,
    results: &CallerResults,
) -> Result<(), String> {
    let mut worker = worker::start(kind, folder, 0, None).await?;
    let address = worker::socket_address(folder);
    let mut callers = JoinSet::new();
    for number in 0..CONCURRENT_CALLERS {
        let caller = RetryingCaller::new(&address, results);
        callers.spawn(caller.call_until_stopped(Rng::with_seed(seed << 8 | number)));
    }
    let mut rng = Rng::with_seed(seed ^ 0x5eed);
    for _ in 0..kills {
        sleep(LIFETIME_MAX.mul_f64(rng.f64())).await;
        worker.send_signal(Signal::KILL);
        worker.wait().await?;
        worker = worker::start(kind, folder, 0, None).await?;
    }
    results.stop();
    while callers.join_next().await.is_some() {}
    // All completed requests are repeated once more, to check the records after the last kill.
    RetryingCaller::new(&address, results).repeat_all().await;
    Ok(())
}
