//! Sends a call to the server of this process.
//!
//! The call uses an in-memory connection. Limits, access rules, layers and the drain then apply without a second code path.

use rpcnet::{CallInvoker, Executed, Reason, Request, Response, Status};

use crate::{access::Caller, process::Process};

pub(super) async fn invoke(process: &Process, caller: Caller, request: Request) -> Result<Response, Status> {
    let channel = process.server.get().and_then(|server| match request.request_id {
        Some(_) => server.channel_for_keyed_calls(caller.peer, caller.identity),
        None => server.channel_for(caller.peer, caller.identity),
    });
    let Some(channel) = channel else {
        let message =
            "the server has not started to serve, or is shutting down; retry later or on another node";
        return Err(Status::new(Reason::Draining, Executed::No, message));
    };
    // The server measures the call, and the address of the channel has no meaning for the caller.
    channel.invoke(Request { measure: false, ..request }).await.map_err(|status| {
        let message = status.message().replacen(&format!(" at {}", channel.address()), "", 1);
        status.with_message(message)
    })
}
