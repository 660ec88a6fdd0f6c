//! The nested calls of a handler that can run again: `run` makes them, and `log` shows them to reruns in other processes.

pub(super) mod log;
mod run;
mod statuses;

pub(crate) use self::run::{RequestWithSteps, StepHistories, Steps};
