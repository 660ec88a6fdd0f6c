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
    /// The purpose of this call.
    pub step: HandoverStep,
}

/// The purpose of a call in a handover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandoverStep {
    /// Runs the request.
    Run {
        /// Whether the client knows that the server was missed, and has asked the servers after it.
        has_searched: bool,
    },
    /// Asks for the record.
    Query {
        /// The name of the server that will get the request.
        target: u64,
        /// Whether the server can omit its note: each client that can reach the target asks it before it runs the request here.
        is_note_optional: bool,
    },
    /// Reports that requests have gone to other servers without a note on this one, which the client could not ask.
    Missed,
}

impl Handover {
    /// A query that only asks for the record, and leaves no note. No attempt has its turn.
    pub const LOOKUP: Self =
        Self { turn: 0, step: HandoverStep::Query { target: 0, is_note_optional: true } };

    /// The longest timeout that counts for a report or a query whose sender the server has not verified.
    pub const UNVERIFIED_TIMEOUT_MAX: Duration = Duration::from_secs(120);

    /// Returns for how long a request can have a record after it was sent with this timeout, to a server with this window.
    pub fn record_lifetime(window: Duration, timeout: Duration) -> Duration {
        /// Covers clients that learn late of a new server, and methods that continue after their timeout.
        const MARGIN: Duration = Duration::from_secs(60);
        /// A longer timeout means "no limit", and says nothing about the duration of the method.
        const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

        window.saturating_add(timeout.min(TIMEOUT_MAX)).saturating_add(MARGIN)
    }

    /// Returns whether the call never runs the method.
    pub(crate) fn is_query(self) -> bool {
        !matches!(self.step, HandoverStep::Run { .. })
    }

    pub(crate) fn encoded_len(self) -> usize {
        if matches!(self.step, HandoverStep::Query { .. }) { 17 } else { 9 }
    }

    pub(crate) fn encode(self, out: &mut impl BufMut) {
        out.put_u64_le(self.turn);
        match self.step {
            HandoverStep::Run { has_searched } => out.put_u8(has_searched.into()),
            HandoverStep::Query { target, is_note_optional } => {
                out.put_u8(2 + u8::from(is_note_optional));
                out.put_u64_le(target);
            }
            HandoverStep::Missed => out.put_u8(4),
        }
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let turn = bytes.try_get_u64_le().ok()?;
        let step = match bytes.try_get_u8().ok()? {
            step @ (0 | 1) => HandoverStep::Run { has_searched: step == 1 },
            step @ (2 | 3) => {
                HandoverStep::Query { target: bytes.try_get_u64_le().ok()?, is_note_optional: step == 3 }
            }
            4 => HandoverStep::Missed,
            _ => return None,
        };
        Some(Self { turn, step })
    }
}

/// The reply to a query, and to a call that may not run before a handover. It is the cause of a status with [`Executed::No`].
#[derive(Debug, Clone, Default, PartialEq, Eq, thiserror::Error)]
#[error("this attempt was not run: a client hands its request id over to another worker")]
pub struct HandoverNote {
    /// The latest turn that the server has accepted.
    pub turn: u64,
    /// Whether the request is running or has run on this server.
    pub has_record: bool,
    /// Whether requests have recently gone to other servers without a note on this one.
    pub was_missed: bool,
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
        out.put_u8(u8::from(self.has_record) | u8::from(self.was_missed) << 1);
        out.put_u8(self.targets.len() as u8);
        self.targets.iter().for_each(|target| out.put_u64_le(*target));
        out.into()
    }

    /// Returns `None` if the note is truncated.
    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let turn = bytes.try_get_u64_le().ok()?;
        let flags = bytes.try_get_u8().ok()?;

        let count = bytes.try_get_u8().ok()?;
        let targets = (0..count).map(|_| bytes.try_get_u64_le().ok()).collect::<Option<_>>()?;
        Some(Self { turn, has_record: flags & 1 != 0, was_missed: flags & 2 != 0, targets })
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
    /// Whether the server states that its store is for several processes. A copy of a file has the same id too.
    pub is_shared: bool,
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
    /// The id of the server's node, if it is a member of a cluster.
    pub node: Option<Uuid>,
}

impl HandoverTerms {
    pub(crate) fn encode(self, out: &mut impl BufMut) {
        for duration in [self.uptime, self.window] {
            out.put_u64_le(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX));
        }
        self.node.iter().for_each(|node| out.put_slice(node.as_bytes()));
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let uptime = Duration::from_micros(bytes.try_get_u64_le().ok()?);
        let window = Duration::from_micros(bytes.try_get_u64_le().ok()?);
        let node = bytes.try_get_u128().ok().map(Uuid::from_u128).filter(|node| !node.is_nil());
        Some(Self { uptime, window, node })
    }
}
