//! The parts of a [`Tls`] configuration that QUIC uses. QUIC has TLS built in.

use std::{io, sync::Arc, time::Duration};

use rustls::{ClientConfig, ServerConfig, client::danger::ServerCertVerifier};
use webpki::KeyUsage;

use super::{Tls, distrust::TrustWatch, error};
use crate::transport::Address;

/// The TLS configuration of one client handshake.
#[derive(Clone)]
pub(in crate::transport) struct ClientHandshakeConfig {
    pub(in crate::transport) config: Arc<ClientConfig>,
    /// The verifier in `config`, which does not expose it. QUIC wraps it to record errors.
    pub(in crate::transport) verifier: Arc<dyn ServerCertVerifier>,
    /// The name that the server's certificate must contain.
    pub(in crate::transport) server_name: String,
}

impl Tls {
    /// Returns the current configuration for a client handshake, and starts the periodic reload of certificate files.
    pub(in crate::transport) fn client_handshake_config(
        &self,
        to: &Address,
    ) -> io::Result<ClientHandshakeConfig> {
        self.inner.start_reload_task();
        let loaded = self.inner.loaded_config();
        let (config, name) = self.inner.client_config(&loaded, to)?;
        let verifier =
            loaded.server_verifier.clone().ok_or_else(|| error::missing_setting_error("roots", "client"))?;
        Ok(ClientHandshakeConfig { config, verifier, server_name: name.to_str().into_owned() })
    }

    /// Returns the current configuration for server handshakes, and starts the periodic reload of certificate files.
    pub(in crate::transport) fn server_config(&self, at: &Address) -> io::Result<Arc<ServerConfig>> {
        self.inner.start_reload_task();
        self.inner.server_config(at)
    }

    pub(in crate::transport) fn watch_trust(&self, usage: KeyUsage) -> TrustWatch {
        self.inner.watch_trust(usage)
    }

    pub(in crate::transport) fn handshake_timeout(&self) -> Duration {
        self.inner.settings.handshake_timeout
    }

    pub(in crate::transport) fn handshakes_max(&self) -> usize {
        self.inner.settings.handshakes_max
    }
}
