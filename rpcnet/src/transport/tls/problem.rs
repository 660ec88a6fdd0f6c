//! The lasting problems with which a process keeps running, so that it can reload better files. The log and `rpcnet why` show them.

use std::{collections::BTreeMap, time::Instant};

use super::pem::PemOrigin;
use crate::{
    base::{lasting::LastingFault, log_limit::is_duplicate},
    transport::Identity,
};

/// A problem with certificates or revocation lists. For the other crates of RpcNet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct TlsProblem {
    /// The finding, which continues "this process".
    pub text: &'static str,
    /// The advice.
    pub fix: &'static str,
    /// Only the log has the following details, because callers can read the reports.
    subject: Subject,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Certificate {
        identity: String,
    },
    UnreadableFile {
        file: String,
        cause: String,
    },
    File {
        file: String,
    },
    /// `reload_and_report` logs this problem with its error.
    Reload,
}

impl TlsProblem {
    pub(super) fn revoked(identity: Option<&Identity>) -> Self {
        Self {
            text: "has a revoked certificate, so its peers reject it",
            fix: "replace the files of the certificate; the process reloads them without a restart",
            subject: Subject::Certificate { identity: identity.map_or("none", Identity::as_str).to_owned() },
        }
    }

    pub(super) fn failed_reload() -> Self {
        Self {
            text: "cannot reload its certificates or roots, and still uses the previous ones",
            fix: "correct the file that its log names",
            subject: Subject::Reload,
        }
    }

    pub(super) fn unreadable_list(file: &PemOrigin, cause: String) -> Self {
        Self {
            text: "may accept revoked certificates, because a revocation list is unreadable",
            fix: "give it a complete list in PEM or DER; its log names the file and the cause",
            subject: Subject::UnreadableFile { file: file.to_string(), cause },
        }
    }

    pub(super) fn unknown_signer(file: &PemOrigin) -> Self {
        Self {
            text: "has a revocation list that no known authority has signed",
            fix: "replace it by the list of the right authority; if it is that of an intermediate one, it applies, and this warning \
                  ends when a peer of that authority connects",
            subject: Subject::File { file: file.to_string() },
        }
    }

    pub(super) fn unchecked_issuer(roots: &PemOrigin) -> Self {
        Self {
            text: "may accept revoked certificates, because its roots lack the issuer of an intermediate authority among them",
            fix: "add the missing issuers to the roots, or remove that authority and let its peers send their whole chain; this is \
                  unnecessary if no authority with a list is above it",
            subject: Subject::File { file: roots.to_string() },
        }
    }

    pub(super) fn outdated_list(file: &PemOrigin) -> Self {
        Self {
            text: "applies revocations that its files no longer have, and loses them at a restart",
            fix: "give it the newest revocation list of the authority again; if the revocations should end, restart it",
            subject: Subject::File { file: file.to_string() },
        }
    }

    pub(super) fn removed_list(file: &PemOrigin) -> Self {
        Self {
            text: "has no revocation list of an authority any more, so revoked certificates work again",
            fix: "if the file is an outdated copy, restore the list; otherwise a restart ends this warning",
            subject: Subject::File { file: file.to_string() },
        }
    }

    fn log(&self) {
        let Self { text, fix, subject } = self;
        // The RPC port and the HTTP port each load the files.
        if is_duplicate(text, &format!("{subject:?}")) {
            return;
        }

        match subject {
            Subject::Certificate { identity } => {
                tracing::error!(
                    identity,
                    fix,
                    "the certificate of this process is revoked, so its peers reject it"
                );
            }
            Subject::UnreadableFile { file, cause } => {
                tracing::error!(file, cause, fix, "this process {text}");
            }
            Subject::File { file } => tracing::warn!(file, fix, "this process {text}"),
            Subject::Reload => {}
        }
    }
}

/// Logs each problem at its start, and in rare reminders.
#[derive(Default)]
pub(super) struct ProblemLog(BTreeMap<TlsProblem, LastingFault>);

impl ProblemLog {
    pub(super) fn update(&mut self, now: Instant, problems: &[TlsProblem]) {
        self.0.retain(|problem, _| problems.contains(problem));

        for problem in problems {
            if self.0.entry(problem.clone()).or_default().handle_failure(now).is_some() {
                problem.log();
            }
        }
    }
}
