//! The log in which checkout notes its runs and calls. Only the checkers read it, because most runs have no caller.

use std::time::Duration;

use rpcnet::{CallError, Executed, Reason};
use serde::{Deserialize, Serialize};

use crate::orders::services::ShopError;

/// One line of the log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Entry {
    /// The time on a clock that all processes share.
    pub at: Duration,
    /// The number of the process, which no other process of checkout has.
    pub process: u32,
    /// The number of the order.
    pub order: u32,
    /// The content of the line.
    pub event: Event,
}

/// An event in a run of an order.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Event {
    /// The handler has started.
    RunStarted,
    /// The function of the first step has started, so the workers must finish the order.
    Opened,
    /// A step has started its keyed call.
    CallStarted(KeyedStep),
    /// That call has returned. This event is missing if the process has ended before.
    CallEnded(KeyedStep, Answer),
    /// The handler has marked a declined card as its final error.
    Declined,
    /// The function of the step that only each second release has was called.
    FraudChecked,
    /// The handler has returned.
    RunEnded,
}

/// A step that calls a keyed method.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct KeyedStep {
    /// The index of the called service in [`TIERS`](crate::orders::services::TIERS).
    pub tier: usize,
    /// The start of its request id.
    pub id: u32,
}

/// The end of a keyed call.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// The method has returned its row, or has declined the card.
    Response,
    /// The method has failed without an effect.
    Rejected,
    /// The call has not reached the method.
    NotExecuted,
    /// The call has no response, and may have run.
    Unknown,
    /// The service has refused the call, because it may have forgotten an earlier attempt.
    Refused,
}

impl Answer {
    pub(super) fn of<T>(result: &Result<T, CallError<ShopError>>) -> Self {
        match result {
            Ok(_) | Err(CallError::App(ShopError::Declined)) => Self::Response,
            Err(CallError::App(ShopError::Failed(_))) => Self::Rejected,
            Err(error) if error.reason() == Some(Reason::DedupWindowExceeded) => Self::Refused,
            Err(error) if error.executed() == Executed::No => Self::NotExecuted,
            Err(_) => Self::Unknown,
        }
    }
}
