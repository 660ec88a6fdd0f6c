//! Decides from the activity of a connection when it ends. It has no clock and no I/O.
//!
//! Any host can connect. Only the requests of accepted clients therefore keep a connection open while the port is full or shuts down.

use tokio::time::{Duration, Instant};

use crate::limits::HttpLimits;

/// The idle time after which a connection can be evicted. Before it, the client is likely to be sending its next request.
const EVICTION_IDLE_TIME: Duration = Duration::from_secs(1);

/// The time that a closing connection gets for its last bytes, and for the requests of clients that are not accepted.
const CLOSE_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Activity {
    limits: HttpLimits,
    /// The running requests, until their responses are written.
    requests: Vec<RequestActivity>,
    started_requests: u64,
    idle_since: Instant,
    /// The end of the last request of an accepted client.
    served_at: Option<Instant>,
    evictable_at: Instant,
    /// Whether bytes have arrived since `served_at`, or since the start.
    has_received: bool,
    /// Whether the socket has not accepted the last write.
    is_blocked: bool,
    /// When the socket has last accepted bytes after it was blocked.
    resumed_at: Option<Instant>,
    closing_since: Option<Instant>,
}

#[derive(Debug)]
struct RequestActivity {
    id: u64,
    is_accepted: bool,
    /// The chunks of the response that wait to be written.
    unsent_chunks: usize,
    progress_at: Instant,
}

impl Activity {
    pub(super) fn new(limits: HttpLimits, now: Instant) -> Self {
        Self {
            limits,
            requests: Vec::new(),
            started_requests: 0,
            idle_since: now,
            served_at: None,
            evictable_at: now + arrival_time(&limits),
            has_received: false,
            is_blocked: false,
            resumed_at: None,
            closing_since: None,
        }
    }

    /// Protects a request that is arriving. Only its first bytes count, so that a slow client cannot extend the time.
    pub(super) fn handle_received(&mut self, now: Instant) {
        if !self.has_received {
            self.has_received = true;
            self.evictable_at = now + arrival_time(&self.limits);
        }
    }

    /// Records whether the socket has accepted a write.
    pub(super) fn handle_write(&mut self, is_blocked: bool, now: Instant) {
        if self.is_blocked && !is_blocked {
            self.resumed_at = Some(now);
        }
        self.is_blocked = is_blocked;
    }

    /// Returns the id of the request.
    pub(super) fn handle_request(&mut self, now: Instant) -> u64 {
        self.started_requests += 1;
        let id = self.started_requests;
        self.requests.push(RequestActivity { id, is_accepted: false, unsent_chunks: 0, progress_at: now });
        id
    }

    pub(super) fn handle_accepted(&mut self, id: u64) {
        self.request(id).is_accepted = true;
    }

    pub(super) fn handle_chunk(&mut self, id: u64, now: Instant) {
        let request = self.request(id);
        if request.unsent_chunks == 0 {
            request.progress_at = now;
        }
        request.unsent_chunks += 1;
    }

    pub(super) fn handle_progress(&mut self, id: u64, now: Instant) {
        self.request(id).progress_at = now;
    }

    pub(super) fn handle_chunk_end(&mut self, id: u64) {
        self.request(id).unsent_chunks -= 1;
    }

    pub(super) fn handle_request_end(&mut self, id: u64, now: Instant) {
        if self.request(id).is_accepted {
            self.served_at = Some(now);
            self.evictable_at = now + EVICTION_IDLE_TIME;
            self.has_received = false;
        }
        self.requests.retain(|request| request.id != id);
        self.idle_since = now;
    }

    pub(super) fn close(&mut self, now: Instant) {
        self.closing_since.get_or_insert(now);
    }

    /// Returns since when the connection can be closed to make room for another one.
    pub(super) fn evictable_since(&self, now: Instant) -> Option<Instant> {
        (self.evictable_at <= now && self.closing_since.is_none() && !self.is_serving())
            .then_some(self.evictable_at)
    }

    /// Returns why the connection must accept no further requests.
    pub(super) fn close_reason(&self, now: Instant) -> Option<&'static str> {
        let is_idle_for = |timeout| self.requests.is_empty() && self.idle_since + timeout <= now;

        if self.closing_since.is_some() {
            Some("the port is full, not ready or shutting down")
        } else if self.stalled_requests(now) > 0 {
            Some("the client does not read its response (limit: `HttpServerBuilder::write_timeout`)")
        } else if self.started_requests == 0 {
            is_idle_for(self.limits.read_timeout)
                .then_some("no request has arrived (limit: `HttpServerBuilder::read_timeout`)")
        } else {
            is_idle_for(self.limits.idle_timeout)
                .then_some("it is idle (limit: `HttpServerBuilder::idle_timeout`)")
        }
    }

    /// Returns whether a closing connection has nothing left to wait for.
    pub(super) fn has_expired(&self, now: Instant) -> bool {
        if !self.requests.is_empty() && self.stalled_requests(now) == self.requests.len() {
            return true;
        }

        // The end of a response can still be in a buffer of TLS or HTTP/2.
        let is_flushing = self.is_blocked && self.served_at.is_some();
        let since = self.closing_since.max(self.served_at);
        let (since, grace) = match is_flushing {
            true => (since.max(self.resumed_at), self.limits.write_timeout),
            false => (since, CLOSE_GRACE),
        };

        !self.is_serving() && since.is_some_and(|since| since + grace <= now)
    }

    fn is_serving(&self) -> bool {
        self.requests.iter().any(|request| request.is_accepted)
    }

    fn stalled_requests(&self, now: Instant) -> usize {
        let writing = self.requests.iter().filter(|request| request.unsent_chunks > 0);
        writing.filter(|request| request.progress_at + self.limits.write_timeout <= now).count()
    }

    fn request(&mut self, id: u64) -> &mut RequestActivity {
        let request = self.requests.iter_mut().find(|request| request.id == id);
        request.expect("a request stays in the list until its `Exchange` is dropped")
    }
}

/// Returns the time in which a request can arrive on a full port. A client that opens many connections at once needs seconds.
fn arrival_time(limits: &HttpLimits) -> Duration {
    limits.queue_timeout.max(EVICTION_IDLE_TIME)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closing_connection_waits_while_its_client_reads_the_end_of_a_response() {
        let limits = HttpLimits::default();
        let mut now = Instant::now();
        let mut activity = Activity::new(limits, now);

        let id = activity.handle_request(now);
        activity.handle_accepted(id);
        activity.handle_request_end(id, now);
        activity.handle_write(true, now);
        activity.close(now);

        for _ in 0..5 {
            now += limits.write_timeout / 2;
            assert!(!activity.has_expired(now));

            activity.handle_write(false, now);
            activity.handle_write(true, now);
        }
        assert!(activity.has_expired(now + limits.write_timeout));
    }
}
