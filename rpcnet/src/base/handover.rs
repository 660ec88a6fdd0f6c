//! The messages with which a client moves a request id between servers that do not share their records.
//!
//! Before a client runs a request on one server, it asks each other server that could get the same request id. That server notes
//! where the request goes, and reports whether it has a record. It then runs the request only for a client that has read this note.
//!
//! Turns order the clients that move one request id at the same time, as the ballots of Paxos do: a server accepts a query unless it
//! has seen a later turn, and runs a request that has a note only in the turn of that note.

use std::time::{Duration, Instant};

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use super::{Code, Executed, Reason, Status};

/// The part of a keyed call by which its client takes part in handovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handover {
    /// Differs from the turns of all other attempts with this request id.
    pub turn: u64,
    /// For a query: the name of the server that will get the request. A query never runs the method.
    pub target: Option<u64>,
}

impl Handover {
    /// Returns for how long a request can have a record after it was sent with this timeout, to a server with this window.
    pub fn record_lifetime(window: Duration, timeout: Duration) -> Duration {
        /// Covers clients that learn late of a new server, and methods that continue after their timeout.
        const MARGIN: Duration = Duration::from_secs(60);
        /// A longer timeout means "no limit", and says nothing about the duration of the method.
        const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

        window.saturating_add(timeout.min(TIMEOUT_MAX)).saturating_add(MARGIN)
    }

    pub(crate) fn encoded_len(self) -> usize {
        8 + self.target.map_or(0, |_| 8)
    }

    pub(crate) fn encode(self, out: &mut impl BufMut) {
        out.put_u64_le(self.turn);
        self.target.into_iter().for_each(|target| out.put_u64_le(target));
    }

    pub(crate) fn decode(bytes: &mut &[u8], is_query: bool) -> Option<Self> {
        let turn = bytes.try_get_u64_le().ok()?;
        let target = if is_query { Some(bytes.try_get_u64_le().ok()?) } else { None };
        Some(Self { turn, target })
    }
}

/// The reply to a query, and to a call whose turn is not that of the note. It is the cause of a status with [`Executed::No`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the call was not run: a client hands its request id over to another worker")]
pub struct HandoverNote {
    /// The latest turn that the server has accepted.
    pub turn: u64,
    /// Whether the request is running or has run on this server.
    pub has_record: bool,
    /// The names of all servers that the accepted queries have named.
    pub targets: Vec<u64>,
}

impl HandoverNote {
    /// The maximum number of targets of one request id. A call tries three workers by default.
    pub(crate) const TARGETS_MAX: usize = 32;

    /// Returns the note that `status` was created from.
    pub fn of(status: &Status) -> Option<&Self> {
        status.cause()?.downcast_ref()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u64_le(self.turn);
        out.put_u8(self.has_record.into());
        out.put_u8(self.targets.len() as u8);
        self.targets.iter().for_each(|target| out.put_u64_le(*target));
        out.into()
    }

    /// Returns `None` if the note is truncated.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let turn = bytes.try_get_u64_le().ok()?;
        let has_record = bytes.try_get_u8().ok()? != 0;

        let count = bytes.try_get_u8().ok()?;
        let targets = (0..count).map(|_| bytes.try_get_u64_le().ok()).collect::<Option<_>>()?;
        Some(Self { turn, has_record, targets })
    }
}

impl From<HandoverNote> for Status {
    #[cold]
    fn from(note: HandoverNote) -> Self {
        Status::with_code(Code::Aborted, Reason::Unspecified, Executed::No, note.to_string()).caused_by(note)
    }
}

/// The records of a server, as its hello describes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerRecords {
    /// Servers with the same id share their records.
    pub id: Uuid,
    /// False for release 0.2.0, which has run no call in plain JSON.
    pub reads_plain_json: bool,
    /// When the client received `terms`.
    pub received_at: Instant,
    /// `None` for a server that does not take part in handovers. It would run a query.
    pub terms: Option<HandoverTerms>,
}

/// The part of its hello by which a server takes part in handovers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandoverTerms {
    /// The time since the server started.
    pub uptime: Duration,
    /// The time for which the server keeps a record.
    pub window: Duration,
}

impl HandoverTerms {
    pub(crate) const BYTES: usize = 16;

    pub(crate) fn encode(self, out: &mut impl BufMut) {
        for duration in [self.uptime, self.window] {
            out.put_u64_le(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX));
        }
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let uptime = Duration::from_micros(bytes.try_get_u64_le().ok()?);
        let window = Duration::from_micros(bytes.try_get_u64_le().ok()?);
        Some(Self { uptime, window })
    }
}
