//! The server's part of resumable streams: checks the position of a continuation, and hands streams over in a drain.

use std::time::Duration;

use super::router::{Route, incompatible_method};
use crate::{
    base::{Executed, Reason, ResumeMark, Status},
    call::Context,
    descriptor::MethodDescriptor,
};

/// The time over which a drain spreads its streams, so that the other workers do not get all of them at once.
const SPREAD_MAX: Duration = Duration::from_secs(1);

impl Route {
    /// Returns an error if the call continues a stream at a position that this method would ignore or misread.
    pub(super) fn check_continuation(&self, context: &Context) -> Result<(), Status> {
        let Some(mark) = ResumeMark::of(context.metadata()).filter(ResumeMark::is_continuation) else {
            return Ok(());
        };
        if self.method.is_some_and(|method| continues(method.descriptor, &mark)) {
            return Ok(());
        }

        let difference = format!("the method does not resume its stream at `{:.128}`", mark.as_str());
        Err(incompatible_method(self.method, Executed::No, &difference))
    }

    /// Returns whether the client of this call resumes its stream at another server.
    pub(super) fn is_resumed(&self, context: &Context) -> bool {
        self.method.is_some_and(|method| method.descriptor.resume.is_some())
            && ResumeMark::of(context.metadata()).is_some()
    }
}

fn continues(method: &MethodDescriptor, mark: &ResumeMark) -> bool {
    let Some(parameter) = method.resume else { return false };
    let aliases = method.argument_aliases.iter().filter(|(_, present)| *present == parameter);

    let mut names = aliases.map(|(alias, _)| *alias).chain([parameter]);
    names.any(|name| ResumeMark::continuation(name, method.cursor) == *mark)
}

/// Waits until a stream has to move to another server, and returns the status with which it ends.
pub(super) async fn wait_for_handover(context: Context) -> Status {
    match context.drain_notice() {
        // A call that was queued would otherwise delay the drain for each call behind it.
        Some(notice) if notice.is_draining() => hand_over_within(Duration::ZERO).await,
        Some(notice) => hand_over_within(notice.clone().draining().await).await,
        None => std::future::pending().await,
    }
}

/// Waits for a random part of the grace period, and returns the status that makes a client resume its stream.
pub async fn hand_over_within(grace: Duration) -> Status {
    tokio::time::sleep((grace / 2).min(SPREAD_MAX).mul_f64(fastrand::f64())).await;

    let message =
        "the server is shutting down, and has ended the stream so that it can continue on another one";
    Status::new(Reason::Draining, Executed::Yes, message)
}
