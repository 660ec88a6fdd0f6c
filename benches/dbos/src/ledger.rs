//! The work of the steps. It counts their runs, so that a system cannot be fast by leaving one out.

use std::sync::{
    Mutex, MutexGuard,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::Result;

pub(crate) const STEPS: [&str; 3] = ["reserve", "charge", "ship"];

pub(crate) static LEDGER: Ledger = Ledger { runs: Mutex::new(Vec::new()), finished: AtomicUsize::new(0) };

pub(crate) struct Ledger {
    /// The number of runs per order and step.
    runs: Mutex<Vec<[u32; STEPS.len()]>>,
    finished: AtomicUsize,
}

impl Ledger {
    /// Returns the number of a new order.
    pub(crate) fn add_order(&self) -> usize {
        let mut runs = self.runs();
        runs.push([0; STEPS.len()]);
        runs.len() - 1
    }

    /// Returns the value of the step. The result of an order is the sum of these values.
    pub(crate) fn run_step(&self, order: usize, step: usize) -> usize {
        self.runs()[order][step] += 1;
        order + step
    }

    pub(crate) fn finish_order(&self, order: usize, result: usize) -> Result<()> {
        let expected: usize = (order..order + STEPS.len()).sum();
        if result != expected {
            return Err(format!("order {order} has returned {result} instead of {expected}").into());
        }

        self.finished.fetch_add(1, Relaxed);
        Ok(())
    }

    pub(crate) fn finished(&self) -> usize {
        self.finished.load(Relaxed)
    }

    /// Returns the number of orders, or an error unless each of their steps has run once.
    pub(crate) fn check(&self) -> Result<usize> {
        let runs = self.runs();
        match runs.iter().position(|steps| *steps != [1; STEPS.len()]) {
            Some(order) => Err(format!("the steps of order {order} have run {:?} times", runs[order]).into()),
            None => Ok(runs.len()),
        }
    }

    fn runs(&self) -> MutexGuard<'_, Vec<[u32; STEPS.len()]>> {
        self.runs.lock().expect("no holder of the lock panics")
    }
}
