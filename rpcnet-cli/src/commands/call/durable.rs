//! The flags `--start` and `--status`, and their output.

use clap::{Arg, arg};
use rpcnet::{ResponseKind, Status, workspace::StatusReply};
use uuid::Uuid;

use super::{Call, Ending};
use crate::{
    invocation::{parse_duration, to_json},
    output::{self, json, plain},
};

const UNKNOWN_HINT: &str = "this caller has no stored request with that id, which does not prove that nothing ran; \
                            `rpcnet requests show` also finds those of other callers";

pub(super) fn arguments() -> [Arg; 3] {
    [
        arg!(--start "Stores the request of a durable method, and prints its id instead of waiting for its result")
            .conflicts_with("all"),
        arg!(--status "Prints the state of the durable request with --request-id, and starts nothing")
            .requires("request-id")
            .conflicts_with_all(["ARGUMENTS", "all", "api", "start"]),
        arg!(--wait <DURATION> "With --status, waits for up to this time while the request is open")
            .value_parser(parse_duration)
            .requires("status")
            .conflicts_with_all(["ARGUMENTS", "all", "api", "start"]),
    ]
}

impl Call<'_> {
    pub(super) fn print_started(self, request_id: Uuid) -> Ending {
        if self.is_json {
            self.print_line("request_id", &json::to_text(&request_id));
        } else {
            output::line([plain(request_id)]);
        }
        Ending::Succeeded
    }

    /// Prints a result or an error as a call does.
    pub(super) fn print_status(self, payload: &[u8]) -> Result<Ending, Status> {
        let reply = StatusReply::decode(payload)?;
        let (ending, state, member) = match &reply {
            StatusReply::Unknown => (Ending::Unknown, "unknown", None),
            StatusReply::Open(step) => (Ending::Open, "open", Some(("step", json::to_text(step)))),
            StatusReply::Cancelled => (Ending::Cancelled, "cancelled", None),
            StatusReply::Finished(response) if response.kind == ResponseKind::Ok => {
                (Ending::Succeeded, "succeeded", Some(("result", to_json(&response.payload))))
            }
            StatusReply::Finished(response) => {
                (Ending::MethodError, "failed", Some(("error", to_json(&response.payload))))
            }
        };

        if self.is_json {
            let member = member.map(|(name, value)| format!(r#","{name}":{value}"#)).unwrap_or_default();
            output::line([plain(json::one_line(&format!(r#"{{"state":"{state}"{member}}}"#)))]);
            return Ok(ending);
        }

        match reply {
            StatusReply::Finished(response) if ending == Ending::Succeeded => {
                json::print_text(&to_json(&response.payload));
            }
            StatusReply::Finished(response) => output::error(self.describe_error(&response)),
            StatusReply::Open(Some(step)) => {
                output::line([plain(format_args!("{state} at the step {step}"))]);
            }
            _ => output::line([plain(state)]),
        }
        if ending == Ending::Unknown {
            output::note(UNKNOWN_HINT);
        }
        Ok(ending)
    }
}
