//! Steps: the parts of a keyed handler that take effect once, however often the handler runs.
//!
//! Before a call with an effect is sent, the journal of its request gets its start and all results so far. A rerun replays those
//! results, so only a call without a known outcome depends on the record of its server.
//!
//! | file | content |
//! |---|---|
//! | `run_step`, `step_error`, `context` | the methods that a handler calls |
//! | `open_step`, `made_calls`, `step_value` | one running step, which sends its calls and stores its value |
//! | `state`, `request`, `report` | the state of a run, its start and its end, and its lines in the log |
//! | `durable_run`, `schedule` | a run of a durable request, and the time of its next one |
//! | `inspection` | shows the steps to an operator, and allows a refused one |
//! | `storage` | reads and writes a journal, and finds out whether it lacks runs |
//! | `run`, `replay`, `failure` | the decisions of one run, without I/O |
//! | `journal`, `encoding`, `clock` | the content and the format of a journal |
//! | `local`, `log` | the substitutes in a store without journals. The log also covers lost entries |

mod clock;
mod context;
mod durable_run;
mod encoding;
mod failure;
pub(crate) mod inspection;
mod journal;
mod local;
pub(super) mod log;
mod made_calls;
mod open_step;
mod replay;
mod report;
mod request;
mod run;
mod run_step;
pub(crate) mod schedule;
mod state;
mod statuses;
mod step_error;
mod step_value;
mod storage;

pub use self::step_error::StepError;
pub(crate) use self::{
    durable_run::{DurableRun, WarnedCalls},
    local::LocalJournals,
    state::{RequestWithSteps, Steps},
};
