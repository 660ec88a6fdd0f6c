//! The settings of QUIC, and the configuration of quinn that follows from them.

use std::{sync::Arc, time::Duration};

use quinn::{IdleTimeout, TransportConfig, VarInt};

use super::Quic;
use crate::{base::time::timeout_or_never, transport::tls::Tls};

/// Configures [`Quic`]. The limits for handshakes are settings of [`TlsBuilder`](crate::transport::tls::TlsBuilder).
///
/// | setting | default | reason |
/// |---|---|---|
/// | [`window`](Self::window) | 2 MiB, growing to 16 MiB | 16 MiB are enough for 1.3 Gbit/s with a round trip of 100 ms |
/// | [`idle_timeout`](Self::idle_timeout) | 30 s | 2 × (`keepalive_interval` + `keepalive_timeout`) of [`Limits`](crate::Limits) |
#[derive(Debug, Clone)]
#[must_use]
pub struct QuicBuilder {
    tls: Tls,
    settings: QuicSettings,
}

impl QuicBuilder {
    pub(super) fn new(tls: Tls) -> Self {
        let settings =
            QuicSettings { window: 2 << 20, window_max: 16 << 20, idle_timeout: Duration::from_secs(30) };
        Self { tls, settings }
    }

    /// Sets the maximum number of bytes per connection and direction that are in flight or received and unread. This limits
    /// the memory that a peer can occupy with one connection. The minimum is 64 KiB.
    ///
    /// Without this setting, a window grows while it limits a transfer. All windows of a [`Quic`] together grow by at most 128 MiB.
    pub fn window(mut self, bytes: u32) -> Self {
        self.settings.window = bytes.max(64 << 10);
        self.settings.window_max = self.settings.window;
        self
    }

    /// Sets the idle timeout: a connection is closed if no packet arrives from the peer for this time. The minimum is 1 s, and
    /// zero turns the timeout off. If client and server differ, the shorter time applies.
    ///
    /// A client sends a packet after a third of this time without traffic. Connections without calls therefore stay open,
    /// also through a NAT that forgets idle connections after 30 s.
    ///
    /// If the peer disappears during a call, [`Limits::keepalive_interval`](crate::Limits::keepalive_interval) and
    /// `keepalive_timeout` detect it earlier.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.settings.idle_timeout = timeout_or_never(timeout).max(Duration::from_secs(1));
        self
    }

    /// Creates the transport.
    #[must_use]
    pub fn build(self) -> Quic {
        Quic::with_settings(self.tls, self.settings)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct QuicSettings {
    pub(super) window: u32,
    pub(super) window_max: u32,
    idle_timeout: Duration,
}

/// The role of this process in a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

impl QuicSettings {
    /// Returns the configuration for quinn. Loss recovery, congestion control and packet sizes keep quinn's defaults.
    pub(super) fn transport_config(self, side: Side) -> Arc<TransportConfig> {
        let mut config = TransportConfig::default();
        let (none, one, window) = (VarInt::from_u32(0), VarInt::from_u32(1), VarInt::from_u32(self.window));
        let idle_timeout =
            IdleTimeout::try_from(self.idle_timeout).expect("the builder limits it to 30 years");
        config
            // The client opens one stream for all calls. A peer that opens another one violates the QUIC protocol.
            .max_concurrent_bidi_streams(if side == Side::Server { one } else { none })
            .max_concurrent_uni_streams(none)
            .datagram_receive_buffer_size(None)
            .datagram_send_buffer_size(0)
            // Only the window of the connection can change later, so it is the one that limits the single stream.
            .stream_receive_window(VarInt::from_u32(self.window_max))
            .receive_window(window)
            .send_window(self.window.into())
            .max_idle_timeout(Some(idle_timeout))
            // Keepalive packets from one side are enough, and a server has more connections than a client.
            .keep_alive_interval((side == Side::Client).then_some(self.idle_timeout / 3));
        Arc::new(config)
    }
}
