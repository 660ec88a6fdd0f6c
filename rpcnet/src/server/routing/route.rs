//! One method of a server, with its handler and the callers that may use it.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    access::{self, AnonymousCalls, MethodAccess},
    handler::Handler,
};
use crate::{
    base::{MethodId, Status, error_kinds::ErrorKinds},
    call::{MethodName, Verb},
    descriptor::{Idempotency, MethodDescriptor, MethodLayout},
    telemetry::errors::{MethodErrors, is_protocol_method},
    transport::Identity,
};

/// One method of a server.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) name: MethodName,
    /// The name of another method of RpcNet with the same data, if layers must treat this one like it.
    pub(crate) name_in_layers: Option<&'static str>,
    /// Identifies the method in the records of keyed calls. It is the id of the first alias if there is one, so that the
    /// records in a store stay valid when the method is renamed.
    pub(crate) id: MethodId,
    pub(crate) idempotency: Idempotency,
    pub(crate) no_cancel: bool,
    /// Whether the method is a write without a mark: unary, and neither `read`, `idempotent`, keyed nor `no_cancel`.
    pub(crate) is_unmarked_write: bool,
    /// Whether a keyed method may run again if the outcome of its first run is unknown.
    pub(crate) rerun_on_unknown: bool,
    pub(super) streaming: bool,
    /// `None` for an untyped method.
    pub(crate) method: Option<&'static MethodLayout>,
    pub(crate) handler: Arc<dyn Handler>,
    pub(crate) errors: Arc<MethodErrors>,
    /// The `start` and the `status` of a durable method, also under its aliases. Only their metrics differ from those of the method.
    verbs: Vec<(MethodId, Verb, Arc<MethodErrors>)>,
    /// Set when the server starts to serve, unless the calls of the method never wait.
    pub(crate) admission_index: OnceLock<usize>,
    /// Set when the server starts to serve.
    pub(super) access: OnceLock<MethodAccess>,
    /// The number of calls that the access rules have rejected.
    denied_calls: AtomicU64,
    /// Selects those for the log.
    denied_callers: Mutex<ErrorKinds<Option<Identity>>>,
    /// The number of response streams that have not ended. Their calls no longer count as running.
    pub(crate) open_streams: AtomicUsize,
}

impl Route {
    /// Returns the route of a typed method, and its ids: those of the current name, of each alias, and of their verbs.
    pub(super) fn typed(
        (layout, handler): (&'static MethodLayout, Arc<dyn Handler>),
    ) -> (Vec<MethodId>, Arc<Self>) {
        let method = layout.descriptor;
        let aliases = method.aliases.iter().map(|path| MethodId::from_name(path));
        let id = aliases.clone().next().unwrap_or(method.id);
        let verbs = if method.durable { verbs_of(method) } else { Vec::new() };
        let ids = std::iter::once(method.id).chain(aliases).chain(verbs.iter().map(|(id, ..)| *id)).collect();

        let route = Self {
            verbs,
            idempotency: method.idempotency,
            no_cancel: method.no_cancel,
            is_unmarked_write: method.idempotency == Idempotency::AtMostOnce
                && !method.kind.is_streaming()
                && !method.no_cancel
                && !is_protocol_method(method.path),
            rerun_on_unknown: method.rerun_on_unknown,
            streaming: method.kind.is_streaming(),
            method: Some(layout),
            ..Self::untyped(MethodName::Static(method.path), id, handler)
        };
        (ids, Arc::new(route))
    }

    pub(super) fn untyped(name: MethodName, id: MethodId, handler: Arc<dyn Handler>) -> Self {
        Self {
            errors: Arc::new(MethodErrors::new(name.clone())),
            name,
            name_in_layers: None,
            id,
            idempotency: Idempotency::AtMostOnce,
            no_cancel: false,
            is_unmarked_write: false,
            rerun_on_unknown: false,
            streaming: false,
            method: None,
            handler,
            verbs: Vec::new(),
            admission_index: OnceLock::new(),
            access: OnceLock::new(),
            denied_calls: AtomicU64::new(0),
            denied_callers: Mutex::default(),
            open_streams: AtomicUsize::new(0),
        }
    }

    /// Returns the method if it is durable.
    #[inline]
    pub(crate) fn durable_method(&self) -> Option<&'static MethodLayout> {
        self.method.filter(|method| method.descriptor.durable)
    }

    /// Returns the verb of a call that has reached this method under the id `called`.
    #[inline]
    pub(crate) fn verb(&self, called: MethodId) -> Option<Verb> {
        self.verbs.iter().find(|(id, ..)| *id == called).map(|(_, verb, _)| *verb)
    }

    /// Returns the name and the errors under which such a call counts.
    #[inline]
    pub(crate) fn errors_of(&self, called: MethodId) -> &Arc<MethodErrors> {
        self.verbs.iter().find(|(id, ..)| *id == called).map_or(&self.errors, |(.., errors)| errors)
    }

    /// Returns whether this is one of RpcNet's own methods.
    pub(super) fn is_built_in(&self) -> bool {
        self.name.starts_with("rpcnet/") || self.name.starts_with("rpcnet.")
    }

    /// Denies a call that has arrived with the identity `caller`, unless the access rules allow it. Counts and logs the denial.
    #[inline]
    pub(crate) fn authorize(&self, caller: Option<&Identity>) -> Result<(), Status> {
        self.check_access(caller).inspect_err(|_| self.record_denied_call(caller))
    }

    /// Like [`authorize`](Self::authorize), but neither counts nor logs. A call without an identity can still get one from a layer.
    pub(crate) fn check_access(&self, caller: Option<&Identity>) -> Result<(), Status> {
        self.check_rules(caller, &[AnonymousCalls::RejectedAfterLayers, AnonymousCalls::Accepted])
    }

    /// Like [`authorize`](Self::authorize), for a call that has arrived without an identity and has passed the layers.
    #[cfg(feature = "tower")]
    pub(crate) fn authorize_after_layers(&self, caller: Option<&Identity>) -> Result<(), Status> {
        self.check_rules(caller, &[AnonymousCalls::Accepted]).inspect_err(|_| self.record_denied_call(caller))
    }

    /// An anonymous caller passes if the setting of the server is one of `passing`.
    fn check_rules(&self, caller: Option<&Identity>, passing: &[AnonymousCalls]) -> Result<(), Status> {
        self.access.get().map_or(Ok(()), |access| access.check(&self.name, caller, passing))
    }

    /// Counts a call that an access rule has rejected, and logs a few of them.
    #[cold]
    fn record_denied_call(&self, caller: Option<&Identity>) {
        let count = self.denied_calls.fetch_add(1, Ordering::Relaxed) + 1;
        let due = self.denied_callers.lock().add_kind(Instant::now().into_std(), caller.cloned());
        if let (Some(due), Some(allowed)) = (due, self.access.get()) {
            access::log_denied_call(allowed, caller, &self.name, count, due.suppressed);
        }
    }
}

fn verbs_of(method: &MethodDescriptor) -> Vec<(MethodId, Verb, Arc<MethodErrors>)> {
    let mut verbs = Vec::new();

    for verb in Verb::ALL {
        let errors = Arc::new(MethodErrors::new(MethodName::Owned(verb.path(method.path).into())));
        for name in std::iter::once(&method.path).chain(method.aliases) {
            verbs.push((MethodId::from_name(&verb.path(name)), verb, Arc::clone(&errors)));
        }
    }
    verbs
}
