//! The state of a circuit breaker, and of a worker that can be ejected.

/// The state of a [`CircuitBreaker`](crate::CircuitBreaker).
///
/// ```
/// use rpcnet_cluster::{CircuitBreaker, CircuitState};
///
/// assert_eq!(CircuitBreaker::new().state(), CircuitState::Closed);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CircuitState {
    /// All calls are let through.
    Closed,
    /// Calls are rejected. After the open time, the next call is the probe.
    Open,
    /// The probe is running. All other calls are rejected.
    HalfOpen,
}
