//! Records what the layers have done with a keyed call or a query. Its context cannot keep that, because a layer that rejects the
//! call drops it.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::{
    base::{Executed, MethodId, Reason, Status},
    call::Context,
    idempotency::IdempotencyCache,
    transport::Identity,
};

/// The traces that the layers leave for one call.
pub(super) struct Trail {
    marks: Mutex<Marks>,
    of_server: Arc<LayerIdentities>,
}

#[derive(Default)]
pub(super) struct Marks {
    /// The identities that the layers have set, from the outermost to the innermost.
    pub(super) identities: Vec<Identity>,
    /// Whether a layer has read arguments that the client has omitted. Its decision then does not count.
    pub(super) lacks_arguments: bool,
    /// Whether all layers have passed the call on.
    pub(super) has_passed: bool,
}

impl Trail {
    pub(super) fn new(of_server: &Arc<LayerIdentities>) -> Arc<Self> {
        Arc::new(Self { marks: Mutex::default(), of_server: Arc::clone(of_server) })
    }

    pub(super) fn marks(&self) -> MutexGuard<'_, Marks> {
        self.marks.lock()
    }

    /// Records that the call has passed all layers, which have set `count` identities.
    pub(super) fn count_identities(&self, context: &Context, method: MethodId, count: usize) {
        let mut methods = self.of_server.methods.lock();
        let method = methods.entry(method).or_default();

        // The notes of earlier replies can belong to the wrong caller.
        if count > method.count_max && std::mem::take(&mut method.is_used) {
            self.of_server.cache.handovers.handle_missed(Instant::now().into_std(), context.head().timeout);
        }
        method.count_max = method.count_max.max(count);
    }
}

/// Decides whether the identity of a rejected query is that of its record, or whether a further layer would have replaced it.
pub(super) struct LayerIdentities {
    methods: Mutex<BTreeMap<MethodId, MethodIdentities>>,
    cache: Arc<IdempotencyCache>,
}

#[derive(Default)]
struct MethodIdentities {
    /// The highest number of identities that the layers have set for one call.
    count_max: usize,
    /// Whether a reply has relied on `count_max`.
    is_used: bool,
}

impl LayerIdentities {
    pub(super) fn new(cache: Arc<IdempotencyCache>) -> Self {
        Self { methods: Mutex::default(), cache }
    }

    /// Returns whether no call of the method has got more than `count` identities.
    pub(super) fn is_final(&self, method: MethodId, count: usize) -> bool {
        let mut methods = self.methods.lock();
        let method = methods.entry(method).or_default();

        method.is_used |= count >= method.count_max;
        count >= method.count_max
    }
}

/// Returns the status after which a client repeats its query with the arguments.
pub(super) fn omitted_arguments_error() -> Status {
    Status::new(
        Reason::UndecodableArguments,
        Executed::No,
        "a layer reads the arguments: send them with the query",
    )
}
