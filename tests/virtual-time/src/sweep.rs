//! Selects scenarios, and runs their cases on all cores.

use std::{env, panic::resume_unwind, thread};

use parking_lot::Mutex;

/// Returns the scenario with the `selected` name, or all of them without a name.
///
/// # Errors
///
/// Returns an error if no scenario has that name.
pub fn select<'a, T>(all: &'a [T], selected: Option<&str>, name: fn(&T) -> &str) -> Result<&'a [T], String> {
    let Some(selected) = selected else { return Ok(all) };

    all.iter().find(|scenario| name(scenario) == selected).map(std::slice::from_ref).ok_or_else(|| {
        format!(
            "unknown scenario {selected:?}: use one of {}",
            Vec::from_iter(all.iter().map(name)).join(", ")
        )
    })
}

/// Returns whether a scenario should run all of its cases.
pub fn is_complete() -> bool {
    env::var_os("RPCNET_LONG_TESTS").is_some()
}

/// Returns the result of `run` for each case, in their order.
///
/// Each case has its own thread, so that it does not depend on the cases before it.
pub fn run_on_all_cores<T: Sync, R: Send>(cases: &[T], run: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let pending = Mutex::new(cases.iter().enumerate());
    let take_next = || pending.lock().next();

    let run_case = |(index, case)| (index, run_on_own_thread(|| run(case)));

    let results = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                std::iter::from_fn(take_next).map(run_case).for_each(|result| results.lock().push(result));
            });
        }
    });

    let mut results = results.into_inner();
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Returns the result of `run` on a new thread, whose thread-local state does not depend on earlier runs.
pub fn run_on_own_thread<R: Send>(run: impl FnOnce() -> R + Send) -> R {
    let result = thread::scope(|scope| scope.spawn(run).join());
    result.unwrap_or_else(|panic| resume_unwind(panic))
}
