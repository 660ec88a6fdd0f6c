//! Passes the large `Bytes` of a response from its handler to the connection, without a copy.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;

use crate::{
    base::{Attachment, Payload},
    call::Context,
    wire::AttachmentPermit,
};

/// Stores the attachments of a response in the context of its call, because a `Response` cannot get another field. Returns the rest.
pub(super) fn store(copied: Bytes, attachments: Vec<Attachment>) -> Bytes {
    let Some(context) = Context::current() else {
        return Payload { copied: &copied, attachments: &attachments }.to_contiguous();
    };

    context.set_response_attachments(attachments);
    copied
}

/// Prepares the attachments for a connection. Without a permit, it moves them into `copied`.
pub(super) fn prepare(
    copied: &mut Bytes,
    attachments: &mut Vec<Attachment>,
    permit: Option<AttachmentPermit>,
) {
    let Some(permit) = permit.map(Arc::new) else {
        *copied = Payload { copied, attachments }.to_contiguous();
        return attachments.clear();
    };

    for Attachment { bytes, .. } in attachments {
        *bytes = Bytes::from_owner(QueuedBytes(Some((std::mem::take(bytes), Arc::clone(&permit)))));
    }
}

/// An attachment that waits in a connection.
struct QueuedBytes(Option<(Bytes, Arc<AttachmentPermit>)>);

impl AsRef<[u8]> for QueuedBytes {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |(bytes, _)| bytes)
    }
}

impl Drop for QueuedBytes {
    /// The connection can hold its lock here, and the `Drop` of the handler's `Bytes::from_owner` is code of the user.
    fn drop(&mut self) {
        let content = self.0.take();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop(content) });
        }
    }
}
