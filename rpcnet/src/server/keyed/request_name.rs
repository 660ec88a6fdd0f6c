//! The name under which a keyed request has its record.

use uuid::Uuid;

use crate::{
    base::{Executed, MethodId, Reason, Status},
    call::Context,
    idempotency::RequestKey,
    server::{call::gateways::TrustedGateways, routing::route::Route},
    transport::Identity,
};

/// The caller, the method and the id of a request. It owns what a [`RequestKey`] borrows.
pub(crate) struct RequestName {
    owner: Option<Identity>,
    method: MethodId,
    request_id: Uuid,
}

impl RequestName {
    /// Returns an error if the call has no valid request id, or names an owner for which its client is not trusted.
    #[inline]
    pub(super) fn of(route: &Route, context: &Context, gateways: &TrustedGateways) -> Result<Self, Status> {
        let request_id = require_request_id(context)?;
        let owner = gateways.record_owner(context)?;
        Ok(Self { owner, method: route.id, request_id })
    }

    #[inline]
    pub(crate) fn key(&self) -> RequestKey<'_> {
        RequestKey { caller: self.owner.as_ref(), method: self.method, request_id: self.request_id }
    }
}

/// Returns the request id of a keyed call. Rejects the nil and the max UUID: they are defaults that programs forget to replace,
/// and the second request with such an id would get the response of the first.
fn require_request_id(context: &Context) -> Result<Uuid, Status> {
    let rejected = |message: String| {
        Status::new(Reason::UndecodableArguments, Executed::No, format!("call rejected: {message}"))
    };
    match context.request_id() {
        None => Err(rejected(
            "the method is keyed, but the call has no request id; send one, or compare both ends with `rpcnet schema check`"
                .to_owned(),
        )),
        Some(id) if id.is_nil() || id.is_max() => Err(rejected(format!(
            "the request id {id} is a placeholder; create an id for each request, such as `Uuid::new_v4()`"
        ))),
        Some(id) => Ok(id),
    }
}
