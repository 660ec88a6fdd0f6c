//! Lists of DNS names whose runtime ends or is idle. Time is real.

use tokio::runtime::{Builder, Runtime};

use super::*;

/// A runtime that stops after each `block_on`.
fn new_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("the system has resources")
}

/// Creates a client in one runtime, passes that to `stop`, and calls a new worker from another runtime.
fn assert_finds_a_new_worker<T>(has_list: bool, stop: impl FnOnce(Runtime) -> T) {
    let (network, resolver, first) = (MemoryNetwork::new(1), TestResolver::default(), new_runtime());
    resolver.set_hosts(&[1]);

    let registry = first.block_on(async { start_registry(&network, &[NAME], &resolver) });
    if has_list {
        first.block_on(registry.wait_until_fresh());
    }
    let _first = stop(first);

    resolver.set_hosts(&[2]);
    new_runtime().block_on(async {
        start_worker(&network, 2).await;
        assert_eq!(responding_hosts(&ResilientClient::new(registry), 1).await, [2]);
    });
}

#[test]
fn a_name_is_resolved_again_after_the_runtime_of_the_registry_has_ended() {
    assert_finds_a_new_worker(true, drop);
}

#[test]
fn a_name_is_resolved_again_while_the_runtime_of_the_registry_is_idle() {
    assert_finds_a_new_worker(true, |idle| idle);
}

#[test]
fn the_first_lookup_is_repeated_after_the_runtime_of_the_registry_has_ended() {
    assert_finds_a_new_worker(false, drop);
}

#[test]
fn the_first_lookup_is_repeated_while_the_runtime_of_the_registry_is_idle() {
    assert_finds_a_new_worker(false, |idle| idle);
}

#[test]
fn a_refresh_finds_a_new_worker_while_the_runtime_of_the_registry_is_idle() {
    let (network, resolver, first) = (MemoryNetwork::new(1), TestResolver::default(), new_runtime());
    resolver.set_hosts(&[1]);
    let registry = first.block_on(async { start_registry(&network, &[NAME], &resolver) });
    first.block_on(registry.wait_until_fresh());

    // A refresh skips a name that was resolved in the last 500 ms.
    resolver.set_hosts(&[2]);
    std::thread::sleep(Duration::from_millis(600));

    let second = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    second.block_on(async {
        // Virtual time stands still during a blocking task, so the background thread has 10 s instead of the timeout of the refresh.
        let (_running, ended) = std::sync::mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || ended.recv_timeout(Duration::from_secs(10)));

        let started_at = tokio::time::Instant::now();
        registry.refresh().await;
        assert_eq!(started_at.elapsed(), Duration::ZERO);
        assert_eq!(Vec::from_iter(registry.snapshot().workers.iter().map(|worker| worker.addr)), [addr(2)]);
    });
}
