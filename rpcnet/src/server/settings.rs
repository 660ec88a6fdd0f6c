//! The settings of a server, without its services and its address.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use super::{
    admission::Admission,
    call::gateways::TrustedGateways,
    defaults,
    durable::OperatorMethods,
    keyed::node::{DurableHost, ServerNode},
    routing::method_limits::MethodLimits,
};
use crate::{
    base::MissingSetting,
    idempotency::{CacheLimits, KeyedCallMonitor, store::RecordStore},
    wire::{Limits, ServerMemory},
};

/// The settings that [`ServerBuilder`](crate::ServerBuilder) sets. Its methods describe them.
#[derive(Debug)]
pub(crate) struct ServerSettings {
    pub(crate) cluster_name: Option<String>,
    /// Whether the server needs the settings of `deployment`. Final once it listens.
    pub(crate) is_deployed: bool,
    /// Whether an app reports the missing settings, together with its own.
    pub(crate) is_in_app: bool,
    pub(crate) missing_for_layers: Vec<MissingSetting>,
    pub(crate) limits: Limits,
    pub(crate) compression: bool,
    pub(crate) cache: CacheLimits,
    /// Keeps the records of keyed calls. If it is `None`, they are kept in memory.
    pub(crate) store: Option<Arc<dyn RecordStore>>,
    pub(crate) keyed_gauge: KeyedCallMonitor,
    pub(crate) operator_methods: OperatorMethods,
    pub(crate) gateways: TrustedGateways,
    pub(crate) node: Option<Arc<dyn ServerNode>>,
    pub(crate) durable_host: Option<Arc<dyn DurableHost>>,
    pub(crate) connections_max: usize,
    /// Lowers the total of `connections_max`, but not the share of one network: all clients can come through one proxy.
    pub(crate) files_max: usize,
    pub(crate) concurrent_calls_max: usize,
    pub(crate) queued_calls_max: Option<usize>,
    pub(crate) request_bytes_max: usize,
    pub(crate) method_limits: MethodLimits,
    /// The admission control of the server. Created at the first use, when the limits are final.
    pub(crate) admission: OnceLock<Arc<Admission>>,
    pub(crate) shutdown_timeout: Duration,
    pub(crate) replay_during_shutdown: Option<bool>,
    #[cfg(feature = "tower")]
    pub(crate) layers: super::layers::Layers,
    #[cfg(feature = "tower")]
    pub(crate) once_layers: super::layers::Layers,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            cluster_name: None,
            is_deployed: false,
            is_in_app: false,
            missing_for_layers: Vec::new(),
            limits: Limits::default(),
            compression: false,
            cache: CacheLimits::default(),
            store: None,
            keyed_gauge: KeyedCallMonitor::default(),
            operator_methods: OperatorMethods::default(),
            gateways: TrustedGateways::default(),
            node: None,
            durable_host: None,
            connections_max: defaults::CONNECTIONS_MAX,
            files_max: usize::MAX,
            concurrent_calls_max: defaults::CONCURRENT_CALLS_MAX,
            queued_calls_max: None,
            request_bytes_max: defaults::REQUEST_BYTES_MAX,
            method_limits: MethodLimits::default(),
            admission: OnceLock::new(),
            shutdown_timeout: defaults::SHUTDOWN_TIMEOUT,
            replay_during_shutdown: None,
            #[cfg(feature = "tower")]
            layers: super::layers::Layers::default(),
            #[cfg(feature = "tower")]
            once_layers: super::layers::Layers::default(),
        }
    }
}

impl ServerSettings {
    /// Returns whether the server has layers that can authenticate a call: those of `ServerBuilder::layer`.
    pub(crate) fn has_outer_layers(&self) -> bool {
        #[cfg(feature = "tower")]
        return !self.layers.is_empty();
        #[cfg(not(feature = "tower"))]
        false
    }

    /// Returns whether the server has layers of either kind.
    pub(crate) fn has_layers(&self) -> bool {
        #[cfg(feature = "tower")]
        return !self.layers.is_empty() || !self.once_layers.is_empty();
        #[cfg(not(feature = "tower"))]
        false
    }

    pub(crate) fn total_connections_max(&self) -> usize {
        self.connections_max.min(self.files_max)
    }

    /// Returns the server's admission control. The first call creates it with the current limits.
    pub(crate) fn admission(&self) -> Arc<Admission> {
        Arc::clone(self.admission.get_or_init(|| {
            #[cfg(feature = "tower")]
            let memory = ServerMemory::with_layer_bytes(
                self.request_bytes_max,
                self.layers.bytes_per_call() + self.once_layers.bytes_per_call(),
            );
            #[cfg(not(feature = "tower"))]
            let memory = ServerMemory::new(self.request_bytes_max);
            Admission::new(self.concurrent_calls_max, self.queued_calls_max, self.limits.calls_max, memory)
        }))
    }
}
