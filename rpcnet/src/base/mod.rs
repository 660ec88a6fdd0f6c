//! The values that all other modules use: errors, ids, metadata, the trace context and time. Uses no other module.

mod error;
pub(crate) mod machine_sleep;
mod metadata;
mod method_id;
#[cfg(feature = "otel")]
pub(crate) mod otel;
mod response_kind;
mod status;
pub(crate) mod time;
mod trace_context;

pub use self::{
    error::{AppError, CallError, Cause, Result},
    metadata::{InvalidMetadata, Metadata},
    method_id::MethodId,
    response_kind::ResponseKind,
    status::{Code, Executed, Reason, Status},
    trace_context::{InvalidTrace, TraceContext},
};
