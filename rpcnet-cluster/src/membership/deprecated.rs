//! The names that this module had in release 0.1.
//!
//! `Identity` is missing: it would be ambiguous in a program that imports both `rpcnet::*` and `membership::*`.

#[doc(hidden)]
#[deprecated(note = "use `MembershipConfig`")]
pub type Config = super::MembershipConfig;

#[doc(hidden)]
#[deprecated(note = "use `MessageError`")]
pub type Malformed = super::MessageError;

#[doc(hidden)]
#[deprecated(note = "use `MembershipOutput`")]
pub type Output = super::MembershipOutput;

#[doc(hidden)]
#[deprecated(note = "use `StreamRequestId`")]
pub type StreamId = super::StreamRequestId;

#[doc(hidden)]
#[deprecated(note = "use `DecodeError`")]
pub type Unreadable = super::DecodeError;
