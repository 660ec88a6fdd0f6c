//! Counts the requests that have failed without running a method. Most of them never reach a server, and so no histogram.

use std::collections::BTreeMap;

use axum::{http::StatusCode, response::Response};
use parking_lot::Mutex;

/// The statuses whose counters exist from the start. Prometheus does not see the increase with which a series appears.
const COMMON_STATUSES: [u16; 11] = [400, 401, 403, 404, 405, 408, 413, 415, 429, 431, 503];

/// An extension of a failed response that is not a rejection: its method may have run, or it is the result of a health check.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NotRejected;

/// The number of rejections by status.
#[derive(Debug)]
pub(crate) struct Rejections(Mutex<BTreeMap<u16, u64>>);

impl Default for Rejections {
    fn default() -> Self {
        Self(Mutex::new(COMMON_STATUSES.map(|status| (status, 0)).into()))
    }
}

impl Rejections {
    pub(crate) fn handle_response(&self, response: &Response) {
        if response.status().as_u16() >= 400 && response.extensions().get::<NotRejected>().is_none() {
            self.add(response.status());
        }
    }

    /// Counts a request that hyper has rejected before it reached the routes.
    pub(crate) fn handle_connection_error(&self, error: &hyper::Error) {
        if error.is_parse_too_large() {
            self.add(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        } else if error.is_parse() {
            self.add(StatusCode::BAD_REQUEST);
        }
    }

    pub(crate) fn counts(&self) -> BTreeMap<u16, u64> {
        self.0.lock().clone()
    }

    fn add(&self, status: StatusCode) {
        *self.0.lock().entry(status.as_u16()).or_default() += 1;
    }
}
