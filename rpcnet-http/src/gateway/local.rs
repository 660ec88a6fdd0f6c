//! Sends a call to the server of this process.

use rpcnet::{Executed, Reason, Request, Response, Status};

use crate::{access::Caller, process::Process};

pub(super) async fn invoke(process: &Process, caller: Caller, request: Request) -> Result<Response, Status> {
    let Some(server) = process.server.get() else {
        let message = "the server has not started to serve; retry later or on another node";
        return Err(Status::new(Reason::Draining, Executed::No, message));
    };

    server.invoke_for(caller.peer, caller.identity, request).await
}
