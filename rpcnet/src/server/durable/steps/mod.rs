//! Steps: the parts of a durable handler that run until their values are stored, and never afterwards.
//!
//! | file | content |
//! |---|---|
//! | `context`, `undo`, `step_error` | the methods that a handler and an undo call |
//! | `open_step`, `other_work` | one running step, its calls, and what else it awaits |
//! | `run` | the state that a handler shares with the writer of its steps |
//! | `progress`, `phase`, `cancelled`, `failure` | the rules of one run, without I/O |
//! | `replay`, `patches` | the order of stored values, and the answers of `Context::patched`, without I/O |

mod cancelled;
mod context;
mod failure;
mod open_step;
mod other_work;
mod patches;
mod phase;
mod progress;
mod replay;
mod run;
mod step_error;
mod undo;

pub use self::step_error::StepError;
pub(super) use self::{
    failure::{Failure, Severity, unreadable},
    phase::Phase,
    progress::Progress,
    run::{Run, Urgency},
};
