//! Finds out whether serde has changed a value. Each check looks at what the `Serialize` of the decoded value writes.
//!
//! A sender compares the `outline` of its value with that of a decoded copy. A receiver has no original, so it pairs the
//! `received` JSON with the `decoded` value: for plain JSON, and to find the members that serde has `dropped`. Where the value
//! does not show a node, the receiver changes it in an `abridged` message, and decodes that.

pub(super) mod abridged;
pub(super) mod canonical;
pub(super) mod decoded;
pub(crate) mod dropped;
pub(super) mod omission;
pub(super) mod outline;
pub(super) mod received;
