//! The adapter for errors that earlier releases distinguish only by their text. No other code decides by the text of a status.
//!
//! Those releases both send and read these sentences, so none may change. Give a new error a [`Reason`](super::Reason) instead.

use std::fmt;

use super::Status;

/// A part of an error message that belongs to the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sentence {
    /// A server has no record of a keyed HTTP call, and leaves the call to the worker that has sent it.
    RunsAtPort,
    /// A call has a request id, but its method has none.
    NotKeyed,
    /// A node rejects the feed of a caller that expects another cluster.
    OtherCluster,
    /// A node has no list of workers for a feed.
    NotJoined,
    /// A server or a node does not serve yet.
    Starting,
    /// A port has another protocol.
    NotThisProtocol,
    /// An `Overloaded` server lacks room for the record of a new request. It still replays the other ones.
    RecordsFull,
    /// A rejected call has a request id that may have run before. Its reason and its `Executed::No` must stay, because the clients of
    /// all releases select the next worker by them.
    EarlierAttempt,
}

impl Sentence {
    fn text(self) -> &'static str {
        match self {
            Self::RunsAtPort => "only the worker that has authenticated it can run the call",
            Self::NotKeyed => "the method is not keyed on the server",
            Self::OtherCluster => "the node belongs to the cluster",
            Self::NotJoined => "has not joined its cluster",
            Self::Starting => "is starting",
            Self::NotThisProtocol => "does not speak the RpcNet protocol",
            Self::RecordsFull => "request records",
            Self::EarlierAttempt => "an earlier attempt with this request id may have run",
        }
    }

    /// Returns whether the message of `status` contains this sentence.
    pub fn is_in(self, status: &Status) -> bool {
        status.message().contains(self.text())
    }
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::Sentence::*;

    #[test]
    fn the_sentences_are_fixed() {
        let all = [
            RunsAtPort,
            NotKeyed,
            OtherCluster,
            NotJoined,
            Starting,
            NotThisProtocol,
            RecordsFull,
            EarlierAttempt,
        ];
        let lines = all.map(|sentence| format!("{sentence:?}: {sentence}\n"));
        assert_eq!(lines.concat(), include_str!("../../fixtures/sentences.txt"));
    }
}
