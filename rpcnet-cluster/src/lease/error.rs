//! The error of a job that did not run to its end.

use std::io;

/// The error of [`Leases::run_while_held`](super::Leases::run_while_held).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// The job was stopped before its end, because the lease could not be renewed in time.
    #[error("lost the lease {name:?} with the token {token}, and stopped its job: {cause}")]
    #[non_exhaustive]
    Lost {
        /// The name of the lease.
        name: String,
        /// The fencing token of the job.
        token: u64,
        /// Why the renewal failed.
        cause: io::Error,
    },
    /// The job did not run, because the name or a setting is invalid. A retry fails in the same way.
    #[error("cannot request the lease {name:?}: {cause}")]
    #[non_exhaustive]
    Invalid {
        /// The name of the lease.
        name: String,
        /// The invalid value, and how to correct it.
        cause: io::Error,
    },
}
