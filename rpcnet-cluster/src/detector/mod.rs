//! The phi accrual failure detector: computes how unlikely it is that a silent peer is still alive, from its probe
//! round trips.

#[path = "../membership/detection/phi.rs"]
mod phi;
#[path = "../membership/detection/round_trip_window.rs"]
mod round_trip_window;

pub(crate) use phi::{inverse_phi, phi};
pub(crate) use round_trip_window::RoundTripWindow;
