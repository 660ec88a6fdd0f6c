//! The methods of a server: their handlers, their access rules, their versions and the kind of their limit.

pub(crate) mod access;
pub(super) mod handler;
pub(crate) mod method_limits;
pub(crate) mod resumable;
pub(super) mod route;
pub(crate) mod router;
pub(super) mod self_check;
pub(crate) mod service;
pub(super) mod slots;
pub(super) mod versions;
