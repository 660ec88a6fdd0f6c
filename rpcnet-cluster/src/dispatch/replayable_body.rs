//! The request stream of a call, whose first items are kept for a retry. A [`rpcnet::Channel`] uses the same type.

pub(crate) use rpcnet::private::ReplayableBody;
