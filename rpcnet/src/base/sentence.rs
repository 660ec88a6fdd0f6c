//! The errors that processes recognize by their text, because they share their reason with other errors or travel as text. No other code
//! decides by the text of an error.
//!
//! Other releases read these sentences together with the reason, so neither may change. Give a new error a
//! [`Reason`](super::Reason) instead.

use std::{fmt, net::SocketAddr};

use super::Status;

/// A part of an error message that belongs to the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sentence {
    /// A server has no record of a keyed HTTP call, and leaves the call to the worker that has sent it.
    RunsAtPort,
    /// A call has a request id, but its method has none.
    NotKeyed,
    /// A server belongs to another cluster than its client expects, as its hello or its feed shows.
    OtherCluster,
    /// A node has no list of workers for a feed.
    NotJoined,
    /// A server or a node does not serve yet.
    Starting,
    /// A port has another protocol.
    NotThisProtocol,
    /// An `Overloaded` server lacks room for the record of a new request. It still replays the other ones.
    RecordsFull,
    /// A rejected call has a request id that may have run before. Its reason and its `Executed::No` must stay, because clients
    /// select the next worker by them.
    EarlierAttempt,
    /// Starts the list of methods at the end of the error for an unknown method.
    CallableMethods,
    /// Replaces that list if it is empty.
    NoMethods,
    /// A gossip request belongs to another cluster. This is the whole message.
    GossipOfOtherCluster,
    /// A gossip request has no version that the node supports. This is the whole message.
    GossipOfOtherVersion,
    /// The peer has rejected the protocol of RpcNet in the TLS handshake.
    AlpnRejected,
    /// The peer has named no protocol in the TLS handshake.
    AlpnMissing,
    /// The certificate of a server has an identity that the client does not accept.
    WrongServerIdentity,
    /// The peer has closed the connection during the TLS handshake. The text is that of `tokio-rustls`.
    TlsHandshakeClosed,
    /// The peer has sent bytes that are not TLS.
    NotTls,
    /// A TLS handshake has failed because of a certificate. Many errors of RpcNet and of `rustls` contain this word.
    Certificate,
    /// A call has an argument or a field that the server's version of the method lacks. Its reason stays that of other unreadable
    /// calls, after which all clients try another worker.
    UnknownField,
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
            Self::CallableMethods => "this client can call",
            Self::NoMethods => "no methods",
            Self::GossipOfOtherCluster => "message belongs to a cluster with another name",
            Self::GossipOfOtherVersion => "sender has no protocol version in common with this node",
            Self::AlpnRejected => "does not support the RpcNet protocol",
            Self::AlpnMissing => "(ALPN)",
            Self::WrongServerIdentity => "accepts only servers with the identity",
            Self::TlsHandshakeClosed => "tls handshake eof",
            Self::NotTls => "does not speak TLS",
            Self::Certificate => "certificate",
            Self::UnknownField => "the method would lose this value",
        }
    }

    /// Returns whether the message of `status` contains this sentence.
    pub fn is_in(self, status: &Status) -> bool {
        self.is_in_text(status.message())
    }

    /// Returns whether an error that a report has carried as text contains this sentence.
    pub fn is_in_text(self, error: &str) -> bool {
        error.contains(self.text())
    }

    /// Returns whether this sentence is the whole message of an error.
    pub fn is_all_of(self, message: &str) -> bool {
        message == self.text()
    }

    /// Returns the sorted names that the error for an unknown method lists. The last item of a shortened list ends with `and 3 more`.
    ///
    /// Returns `None` if the error has no list, for example because the server has layers.
    pub fn callable_methods(status: &Status) -> Option<Vec<&str>> {
        let (_, list) = status.message().split_once(Self::CallableMethods.text())?;
        let list = list.strip_prefix(' ')?;

        if Self::NoMethods.is_all_of(list) {
            return Some(Vec::new());
        }
        Some(list.split(", ").collect())
    }

    /// Returns the text with which a server has rejected one attempt to call `method`, without the method and the address before it.
    ///
    /// Each client puts `METHOD: ` or `METHOD at ADDRESS: ` before an error. With a second such clause, a layer has passed on the error of
    /// a call of its own, and the result is `None`.
    pub fn own_rejection<'s>(status: &'s Status, method: &str) -> Option<&'s str> {
        let (_address, text) = status.message().strip_prefix(method)?.split_once(": ")?;

        let names_call = |clause: &str| match clause.split(' ').collect::<Vec<_>>()[..] {
            [name] => name.contains('/'),
            [_, "at", address] => address.contains(':'),
            _ => false,
        };
        (!text.rsplit(": ").skip(1).any(names_call)).then_some(text)
    }

    /// Removes from the start of a clause what a cluster client says about its attempts. This differs from call to call in one outage,
    /// so the log ignores it when it compares errors. The rest stays, because a handler can continue the text with its own cause.
    pub fn without_retries(clause: &str) -> &str {
        let phrase = || RETRY_PHRASES.into_iter().find_map(|phrase| strip_phrase(clause, phrase));
        strip_repeat(clause).or_else(phrase).unwrap_or(clause)
    }
}

/// The phrases with which a cluster client ends its list of attempts. `#` stands for a number.
const RETRY_PHRASES: [&str; 10] = [
    "# attempts before the last one omitted",
    "after # attempts",
    "gave up after # attempts",
    "no worker accepted the call in # attempts",
    "no worker could be reached in # attempts",
    "not retried: it may have run, and its method is not marked `#[rpc(idempotent)]`",
    "not retried: it may still be running, and could overwrite a later write",
    "not retried: more of the request stream was already sent than the client keeps (512 KiB)",
    "not retried: this client already retries too many calls (retry_budget_exhausted)",
    "not retried: the deadline is too close",
];

fn strip_phrase<'a>(clause: &'a str, phrase: &str) -> Option<&'a str> {
    let Some((before, after)) = phrase.split_once("# ") else { return clause.strip_prefix(phrase) };

    let rest = clause.strip_prefix(before)?.trim_start_matches(|c: char| c.is_ascii_digit());
    rest.strip_prefix(' ')?.strip_prefix(after)
}

/// Removes an attempt that has failed like the one before it, such as `b at 10.0.0.2:7001: the same error`.
fn strip_repeat(clause: &str) -> Option<&str> {
    let (worker, rest) = clause.split_once(": the same error")?;
    let (_, addr) = worker.rsplit_once(" at ")?;

    addr.parse::<SocketAddr>().is_ok().then_some(rest)
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

#[cfg(test)]
mod tests {
    use super::{Sentence, Sentence::*};
    use crate::base::{Executed, Reason, Status};

    #[test]
    fn reads_the_callable_methods_that_a_server_lists() {
        for (hint, expected) in [
            ("this client can call Orders/list, rpcnet/status", Some(vec!["Orders/list", "rpcnet/status"])),
            ("this client can call no methods", Some(vec![])),
            ("check the name, and that the server serves this trait", None),
        ] {
            let message = format!("the server has no method with id 1f; {hint}");
            let status = Status::new(Reason::UnknownMethod, Executed::No, message);
            assert_eq!(Sentence::callable_methods(&status), expected);
        }
    }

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
            CallableMethods,
            NoMethods,
            GossipOfOtherCluster,
            GossipOfOtherVersion,
            AlpnRejected,
            AlpnMissing,
            WrongServerIdentity,
            TlsHandshakeClosed,
            NotTls,
            Certificate,
            UnknownField,
        ];
        let lines = all.map(|sentence| format!("{sentence:?}: {sentence}\n"));
        assert_eq!(lines.concat(), include_str!("../../fixtures/sentences.txt"));
    }
}
