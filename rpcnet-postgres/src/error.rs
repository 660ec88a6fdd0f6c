//! Describes the errors of the driver without secrets, addresses or stored values.

use std::{io, time::Duration};

/// The SQLSTATE of a write to a standby.
pub(crate) const READ_ONLY: &str = "25006";

/// The SQLSTATE of a wait for a lock that has ended without it.
pub(crate) const LOCK_TIMEOUT: &str = "55P03";

/// The SQLSTATE of a missing right.
pub(crate) const DENIED: &str = "42501";

/// An unescaped character ends the password early, so that its rest becomes the host, the port or the database.
pub(crate) const ESCAPE_ADVICE: &str =
    "in the password, write `@` as %40, `/` as %2F, `?` as %3F, `#` as %23 and `%` as %25";

/// An error of PostgreSQL or of the connection to it. Its message is safe to send to the caller of an RPC.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum DatabaseError {
    /// The messages of PostgreSQL can contain user names, addresses and the values of rows, so only the code is shown.
    #[error("PostgreSQL {} (SQLSTATE {code})", explain_code(.code))]
    Rejected { code: String },
    #[error("the connection to PostgreSQL failed: {}", explain_kind(*.0))]
    Connection(io::ErrorKind),
    #[error(
        "the TLS handshake with PostgreSQL failed: add `sslrootcert=FILE` to the URL, with the certificate of the database's authority; \
         with that file or RPCNET_SECURITY, a remote host gets `verify-full`, and must also be a name in the database's certificate; \
         `sslmode=verify-ca` ignores the name, but accepts each public certificate too; `sslmode=require` without `sslrootcert` encrypts without a check"
    )]
    Tls,
    #[error(
        "cannot start TLS, which `sslmode`, `sslrootcert` or RPCNET_SECURITY requires: PostgreSQL offers no TLS, or a certificate file is \
         invalid; turn on `ssl` in PostgreSQL, or add `sslmode=disable` to the URL if arguments and responses may travel unencrypted"
    )]
    NoTls,
    #[error(
        "the connection settings are invalid: use a URL like postgres://user:password@host:5432/database"
    )]
    Settings,
    /// Names the part of the URL, but not its value.
    #[error("the connection settings are invalid: {0}")]
    Url(String),
    #[error(
        "the connection to PostgreSQL failed: its host name cannot be resolved; check the name, and {ESCAPE_ADVICE}"
    )]
    UnknownHost,
    #[error("no connection to PostgreSQL became available in time: it is down or overloaded")]
    NoConnection,
    /// The error of each host, in the order of the URL.
    #[error("no host accepts writes: {}", list_hosts(.0))]
    NoPrimary(Vec<Self>),
    #[error("PostgreSQL did not respond within {0:?} (setting: timeout)")]
    Timeout(Duration),
    #[error("`lossless=true` is set, but {0}, or remove `lossless`")]
    NotLossless(&'static str),
    /// Each entry is like `UPDATE on rpcnet.records`.
    #[error("its user lacks rights in PostgreSQL: grant {}", .0.join("; "))]
    MissingRights(Vec<String>),
    /// Names the setting of the server, and its fix.
    #[error("{0}")]
    Unsuitable(String),
    #[error("PostgreSQL sent an unexpected response")]
    Protocol,
    #[error(
        "its {part} have schema version {found}, but this release of RpcNet reads version {supported}: upgrade RpcNet, or use another database"
    )]
    NewerSchema { part: &'static str, found: i32, supported: i32 },
}

impl DatabaseError {
    /// Returns the SQLSTATE, if PostgreSQL has sent the error.
    pub(crate) fn code(&self) -> Option<&str> {
        match self {
            Self::Rejected { code } => Some(code),
            _ => None,
        }
    }

    /// Returns whether a new connection can succeed: this one is broken, or leads to a server that is no longer the primary.
    pub(crate) fn needs_new_connection(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::UnknownHost | Self::Tls | Self::NoTls | Self::Protocol)
            || matches!(self.code(), Some(READ_ONLY | "08P01" | "57P01" | "57P02" | "57P05"))
    }

    /// Returns whether a server has refused a connection that it may accept in a moment.
    pub(crate) fn is_starting(&self) -> bool {
        if let Self::NoPrimary(errors) = self {
            return errors.iter().any(Self::is_starting);
        }
        matches!(self, Self::Connection(io::ErrorKind::ConnectionRefused))
            || matches!(self.code(), Some("53300" | "57P03"))
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.code() == Some(LOCK_TIMEOUT)
    }
}

impl From<sqlx::Error> for DatabaseError {
    fn from(error: sqlx::Error) -> Self {
        match error {
            sqlx::Error::Database(error) => {
                let code = error.code().unwrap_or_default().into_owned();

                // The errors of a login quote the names of the user and the database, into which a typing error can move the password.
                let message = (!code.starts_with("28") && code != "3D000").then(|| error.message());
                tracing::debug!(code, message, "PostgreSQL rejected a statement");
                Self::Rejected { code }
            }
            // rustls reports a rejected certificate as invalid data.
            sqlx::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData => Self::Tls,
            sqlx::Error::Io(error) if is_failed_lookup(&error) => Self::UnknownHost,
            sqlx::Error::Io(error) => Self::Connection(error.kind()),
            sqlx::Error::Tls(_) => Self::NoTls,
            sqlx::Error::Configuration(_) => Self::Settings,
            sqlx::Error::PoolTimedOut | sqlx::Error::PoolClosed => Self::NoConnection,
            _ => Self::Protocol,
        }
    }
}

/// The standard library has no kind for this error.
fn is_failed_lookup(error: &io::Error) -> bool {
    const WINDOWS_HOST_NOT_FOUND: i32 = 11_001;

    error.raw_os_error() == Some(WINDOWS_HOST_NOT_FOUND)
        || error.to_string().contains("failed to lookup address")
}

fn list_hosts(errors: &[DatabaseError]) -> String {
    let hosts: Vec<_> = (1..).zip(errors).map(|(number, error)| format!("host {number}: {error}")).collect();
    hosts.join("; ")
}

fn explain_kind(kind: io::ErrorKind) -> String {
    match kind {
        io::ErrorKind::NotFound => {
            "its Unix socket does not exist; start PostgreSQL, or check `host` and `port` in the URL"
                .to_owned()
        }
        kind => kind.to_string(),
    }
}

/// Continues a sentence that starts with "PostgreSQL". The codes are in appendix A of its manual.
fn explain_code(code: &str) -> &'static str {
    match code {
        "22P05" => "cannot store a character: use a database with the encoding UTF8",
        READ_ONLY => "is read-only: connect to the primary",
        "25P02" => "aborted the transaction, because one of its statements had failed",
        "25P03" => "ended a transaction that was idle for too long",
        "28000" | "28P01" => "rejected the login: check the user, the password and pg_hba.conf",
        "3D000" => "has no database of this name",
        "3F000" | "42P01" | "42883" => {
            "lacks the tables or functions of RpcNet: restart this process to create them"
        }
        "40001" => "could not serialize the transaction: retry it",
        "40P01" => "detected a deadlock: retry the transaction",
        DENIED => {
            "denied a permission: let an administrator create the schema `rpcnet`, or `rpcnet_NAMESPACE`, and grant USAGE and CREATE on it \
             (existing tables and functions need the rights to write and to execute instead of CREATE); if it belongs to another application, use another `namespace`"
        }
        "53100" => "has a full disk",
        "53300" => "has too many connections",
        LOCK_TIMEOUT => "timed out while it waited for a lock, such as that of an uncommitted statement",
        "57014" => "cancelled the statement",
        "57P01" => "is shutting down, or an administrator has terminated the connection",
        "57P02" | "57P03" => "is shutting down or starting",
        "RN001" => "has another request store than at the start: restart this process",
        _ if code.starts_with("23") => "found that the transaction violates a constraint",
        _ => "rejected the statement: its log has the details",
    }
}

/// Runs an operation with a timeout.
pub(crate) async fn within<T, E: Into<DatabaseError>>(
    timeout: Duration,
    operation: impl Future<Output = Result<T, E>>,
) -> Result<T, DatabaseError> {
    match tokio::time::timeout(timeout, operation).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(DatabaseError::Timeout(timeout)),
    }
}
