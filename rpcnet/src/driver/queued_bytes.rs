//! Keeps the `Drop` of a user's `Bytes::from_owner` out of the task and the lock of a connection.

use std::sync::Arc;

use bytes::Bytes;
use tokio::runtime::Handle;

use crate::{base::Attachment, wire::AttachmentPermit};

/// An attachment that waits in a connection. Its content is dropped in a task of its own.
pub(crate) struct QueuedBytes(Option<(Bytes, Option<Arc<AttachmentPermit>>)>);

impl QueuedBytes {
    /// Returns the attachments that a connection may hold.
    #[inline]
    pub(crate) fn wrap(attachments: &[Attachment], permit: Option<AttachmentPermit>) -> Vec<Attachment> {
        let permit = permit.map(Arc::new);
        let wrap = |Attachment { position, bytes }: &Attachment| Attachment {
            position: *position,
            bytes: Bytes::from_owner(Self(Some((bytes.clone(), permit.clone())))),
        };
        attachments.iter().map(wrap).collect()
    }
}

impl AsRef<[u8]> for QueuedBytes {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref().map_or(&[], |(bytes, _)| bytes)
    }
}

impl Drop for QueuedBytes {
    fn drop(&mut self) {
        let content = self.0.take();
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { drop(content) });
        }
    }
}
