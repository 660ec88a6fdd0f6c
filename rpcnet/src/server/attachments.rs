//! Passes the large `Bytes` of a response from its handler to the connection, without a copy.

use bytes::Bytes;

use crate::{
    base::{Attachment, Payload},
    call::Context,
    driver::QueuedBytes,
    wire::AttachmentPermit,
};

/// Stores the attachments of a response in the context of its call, and returns the payload of the `Response`. A new field in
/// `Response` would break the programs that construct one.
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
    attachments: &[Attachment],
    permit: Option<AttachmentPermit>,
) -> Vec<Attachment> {
    if permit.is_none() {
        *copied = Payload { copied, attachments }.to_contiguous();
        return Vec::new();
    }
    QueuedBytes::wrap(attachments, permit)
}
