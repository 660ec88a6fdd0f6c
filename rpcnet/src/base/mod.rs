//! The values that all other modules use: errors, ids, metadata, the trace context, time and typed text. Uses no other module.
//!
//! | modules | content |
//! |---|---|
//! | `error`, `causes`, `status`, `http_status`, `response_kind` | the result of a call |
//! | `error_text`, `sentence` | the part of an error that logs may have, and the error texts that belong to the protocol |
//! | `method_id`, `metadata`, `on_behalf`, `queue_terms`, `resume_mark` | the head of a call: its method, its metadata, its caller, and its terms in a queue |
//! | `trace_context`, `trace_state`, `otel` | the trace context |
//! | `payload`, `write_batch`, `handover` | messages with attachments, the bytes of one write, and the messages of a handover |
//! | `lasting`, `error_kinds`, `wording`, `log_limit` | the log lines of a lasting or repeated fault, the groups of errors that share them, and those of the process |
//! | `reserve`, `open_files` | the shares of callers in a limit, and of ports in the open files |
//! | `missing_settings` | the error of a process that lacks a setting for a safe start |
//! | `task`, `background` | the label that a task has in test logs, and the runtime of shared clients |
//! | `scheduling`, `trial`, `shard`, `watch` | tools for threads and tasks |
//! | `time`, `machine_sleep`, `text` | durations of any length, the sleep of a machine, and the rules for text that people type |

pub(crate) mod background;
pub(crate) mod causes;
mod error;
pub(crate) mod error_kinds;
pub(crate) mod error_text;
mod handover;
mod http_status;
pub(crate) mod lasting;
pub(crate) mod log_limit;
pub(crate) mod machine_sleep;
mod metadata;
mod method_id;
mod missing_settings;
mod on_behalf;
pub mod open_files;
#[cfg(feature = "otel")]
pub(crate) mod otel;
mod payload;
mod queue_terms;
pub mod reserve;
mod response_kind;
mod resume_mark;
pub(crate) mod scheduling;
mod sentence;
pub(crate) mod shard;
mod status;
pub mod task;
pub mod text;
pub(crate) mod time;
mod trace_context;
pub(crate) mod trace_state;
pub(crate) mod trial;
pub mod watch;
pub(crate) mod wording;
mod write_batch;

pub use self::{
    error::{AppError, CallError, Cause, Result},
    handover::{Handover, HandoverNote, HandoverStep, ServerRecords},
    http_status::HttpStatus,
    metadata::{InvalidMetadata, Metadata},
    method_id::MethodId,
    missing_settings::{MissingSetting, MissingSettings},
    queue_terms::{Priority, WaitLimit},
    response_kind::ResponseKind,
    resume_mark::ResumeMark,
    sentence::Sentence,
    status::{Code, Executed, Reason, Status},
    trace_context::{InvalidTrace, TraceContext},
};
pub(crate) use self::{
    handover::HandoverTerms,
    on_behalf::OnBehalfOf,
    payload::{Attachment, Payload, PayloadParts, READ_CAPACITY_MIN, align_start},
    queue_terms::{FULL, QueueTerms},
    response_kind::ResponseMark,
    write_batch::WriteBatch,
};
