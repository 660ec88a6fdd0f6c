//! Selects how a connection verifies its server. Unlike libpq, sqlx ignores the root file unless `sslmode` starts with `verify-`.

use std::{env, fs, net::IpAddr};

use rpcnet::workspace::StoreUrl;
use sqlx::{
    ConnectOptions,
    postgres::{PgConnectOptions, PgSslMode},
};

use crate::error::DatabaseError;

/// The mode of a URL without `sslmode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TlsDefault {
    /// As in libpq.
    Prefer,
    /// The calls of this process are encrypted, so their arguments and responses must not leave the host unprotected.
    VerifyRemoteHosts,
}

impl TlsDefault {
    pub(crate) fn of_process() -> Self {
        if variable("RPCNET_SECURITY").is_some() { Self::VerifyRemoteHosts } else { Self::Prefer }
    }
}

/// The settings that the user has written. The options of sqlx do not distinguish them from its defaults.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stated {
    has_mode: bool,
    has_roots_in_url: bool,
}

impl Stated {
    pub(super) fn read(url: &StoreUrl<'_>) -> Result<Self, DatabaseError> {
        // A parameter after `#` has no effect.
        let is_read = !url.base().contains('#');
        let has_any = |names: &[&str]| is_read && url.parameters().any(|(name, _)| names.contains(&&*name));

        let has_mode = match variable("PGSSLMODE") {
            _ if has_any(&["sslmode", "ssl-mode"]) => true,
            // sqlx would use `prefer` instead.
            Some(mode) if mode.parse::<PgSslMode>().is_err() => {
                return Err(invalid("PGSSLMODE is invalid: set it to a mode such as `verify-full`"));
            }
            mode => mode.is_some(),
        };
        Ok(Self { has_mode, has_roots_in_url: has_any(&["sslrootcert", "ssl-root-cert", "ssl-ca"]) })
    }
}

/// The value of `sslrootcert` or `PGSSLROOTCERT`.
#[derive(Debug, PartialEq, Eq)]
enum Roots {
    System,
    File(String),
    /// The certificates themselves.
    Pem,
}

/// Returns the options of one host of a URL, with the mode that its settings mean.
pub(super) fn select_mode(
    options: PgConnectOptions,
    stated: Stated,
    default: TlsDefault,
) -> Result<PgConnectOptions, DatabaseError> {
    // libpq uses no TLS there.
    if options.get_socket().is_some() || options.get_host().starts_with('/') {
        return Ok(options.ssl_mode(PgSslMode::Disable));
    }
    let (roots, is_remote) = (roots_of(&options), is_remote(&options));

    let verifies_by_default =
        roots == Some(Roots::System) || is_remote && default == TlsDefault::VerifyRemoteHosts;
    // With `prefer`, libpq verifies too, but continues without TLS after a failure. sqlx cannot fall back, so the mode requires TLS.
    // PGSSLROOTCERT alone must not do that to a database for development.
    let has_roots_for_host = roots.is_some() && (is_remote || stated.has_roots_in_url);

    let mode = match options.get_ssl_mode() {
        _ if verifies_by_default && !stated.has_mode => PgSslMode::VerifyFull,
        mode if roots == Some(Roots::System) => mode,
        PgSslMode::Prefer if has_roots_for_host => mode_for_root_file(&options),
        PgSslMode::Require if roots.is_some() => mode_for_root_file(&options),
        mode => mode,
    };
    let options = options.ssl_mode(mode);

    match (roots, mode) {
        // An empty name means no file, as in libpq.
        (None, _) | (Some(Roots::System), PgSslMode::VerifyFull) => {
            Ok(options.ssl_root_cert_from_pem(Vec::new()))
        }
        (Some(Roots::System), _) => Err(invalid(
            "with `sslrootcert=system` and a weak `sslmode`, another server can pose as the database: set `sslmode=verify-full`",
        )),
        (Some(Roots::File(_)), PgSslMode::VerifyCa | PgSslMode::VerifyFull) => {
            check_file(&options, "sslrootcert").map(|()| options)
        }
        _ => Ok(options),
    }
}

/// Returns an error if a connection cannot read one of its files. The error of sqlx does not show which one.
pub(super) fn check_files(options: &PgConnectOptions) -> Result<(), DatabaseError> {
    let names: &[_] = match options.get_ssl_mode() {
        PgSslMode::Disable | PgSslMode::Allow => &[],
        PgSslMode::Prefer | PgSslMode::Require => &["sslcert", "sslkey"],
        PgSslMode::VerifyCa | PgSslMode::VerifyFull => &["sslrootcert", "sslcert", "sslkey"],
    };
    names.iter().try_for_each(|name| check_file(options, name))
}

fn check_file(options: &PgConnectOptions, name: &str) -> Result<(), DatabaseError> {
    let value = parameter(options, name).unwrap_or_default();
    let Some(path) = value.strip_prefix("file: ") else { return Ok(()) };

    fs::read(path).map(drop).map_err(|error| {
        let (variable, kind) = (name.to_uppercase(), error.kind());
        invalid(&format!("the file of `{name}` or PG{variable} cannot be read ({kind}): correct its path"))
    })
}

/// Returns the options of the application's pool, with the root file in effect for `require`.
pub(super) fn with_root_file(options: &PgConnectOptions) -> PgConnectOptions {
    match options.get_ssl_mode() {
        PgSslMode::Require if roots_of(options).is_some_and(|roots| roots != Roots::System) => {
            options.clone().ssl_mode(mode_for_root_file(options))
        }
        _ => options.clone(),
    }
}

/// libpq checks only the authority here. sqlx always trusts the roots of the system beside those of the file, so without a check of the
/// name, each owner of a public certificate could pose as a remote database.
fn mode_for_root_file(options: &PgConnectOptions) -> PgSslMode {
    if is_remote(options) { PgSslMode::VerifyFull } else { PgSslMode::VerifyCa }
}

fn roots_of(options: &PgConnectOptions) -> Option<Roots> {
    let value = parameter(options, "sslrootcert")?;
    match value.strip_prefix("file: ") {
        _ if value.is_empty() => None,
        Some("") => None,
        Some("system") => Some(Roots::System),
        Some(path) => Some(Roots::File(path.to_owned())),
        None => Some(Roots::Pem),
    }
}

/// Resolves no name, because the result can change before the next connection.
fn is_remote(options: &PgConnectOptions) -> bool {
    let host = parameter(options, "hostaddr").unwrap_or_else(|| options.get_host().to_owned());
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) => !ip.to_canonical().is_loopback(),
        Err(_) => !host.eq_ignore_ascii_case("localhost"),
    }
}

/// Returns a setting for which sqlx has no getter.
fn parameter(options: &PgConnectOptions, name: &str) -> Option<String> {
    // sqlx panics if these parts are not valid in a URL.
    let url = options.clone().socket("socket").username("user").to_url_lossy();
    url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn variable(name: &str) -> Option<String> {
    let value = env::var_os(name)?;
    (!value.is_empty()).then(|| value.to_string_lossy().into_owned())
}

fn invalid(problem: &str) -> DatabaseError {
    DatabaseError::Url(problem.to_owned())
}

#[cfg(test)]
mod tests {
    use super::{TlsDefault::*, *};

    /// `FILE` stands for a file that exists.
    fn modes(rest: &str, default: TlsDefault) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let url = format!("postgres://shop:a@{}", rest.replace("FILE", file.path().to_str().unwrap()));

        match super::super::url::parse(StoreUrl::new(&url), default) {
            Ok(hosts) => {
                Vec::from_iter(hosts.iter().map(|host| format!("{:?}", host.get_ssl_mode()))).join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_secured_process_verifies_remote_hosts_unless_the_url_has_a_mode() {
        for (rest, expected) in [
            ("db/orders", "VerifyFull"),
            (
                "10.0.0.7,localhost,[::1],127.0.0.2,localhost.example/a",
                "VerifyFull Prefer Prefer Prefer VerifyFull",
            ),
            ("db/orders?sslrootcert=FILE", "VerifyFull"),
            ("localhost/orders?host=db", "VerifyFull"),
            ("localhost/orders?hostaddr=10.0.0.7", "VerifyFull"),
            ("db/orders#a?sslmode=disable", "VerifyFull"),
            ("db/orders?hostaddr=127.0.0.1", "Prefer"),
            ("db/orders?host=/run/postgresql&sslmode=require", "Disable"),
            ("%2Frun%2Fpostgresql/orders", "Disable"),
            ("db/orders?sslmode=prefer", "Prefer"),
            ("db/orders?ssl-mode=disable", "Disable"),
        ] {
            assert_eq!(modes(rest, VerifyRemoteHosts), expected, "{rest}");
        }
    }

    #[test]
    fn a_root_file_turns_the_verification_on() {
        for (rest, expected) in [
            ("db/orders", "Prefer"),
            ("db/orders?sslmode=require", "Require"),
            ("db/orders?sslmode=require&sslrootcert=", "Require"),
            ("db,localhost/orders?sslmode=require&sslrootcert=FILE", "VerifyFull VerifyCa"),
            ("db/orders?sslmode=require&ssl-ca=FILE", "VerifyFull"),
            ("db,localhost/orders?sslrootcert=FILE", "VerifyFull VerifyCa"),
            ("db/orders?sslmode=verify-ca&sslrootcert=FILE", "VerifyCa"),
            ("db/orders?sslrootcert=FILE&host=/run/postgresql", "Disable"),
            ("db/orders?sslmode=disable&sslrootcert=missing", "Disable"),
        ] {
            assert_eq!(modes(rest, Prefer), expected, "{rest}");
        }
    }

    #[test]
    fn the_roots_of_the_system_with_a_weak_mode_are_an_error() {
        for mode in ["prefer", "require", "verify-ca"] {
            let error = modes(&format!("db/orders?sslrootcert=system&sslmode={mode}"), Prefer);
            assert!(error.contains("set `sslmode=verify-full`"), "{error}");
        }
        assert_eq!(modes("db/orders?sslrootcert=system&sslmode=verify-full", Prefer), "VerifyFull");
    }

    #[test]
    fn a_missing_root_file_is_an_error_without_its_name() {
        let error = modes("db/orders?sslmode=require&sslrootcert=secret", Prefer);
        assert!(error.contains("cannot be read") && !error.contains("secret"), "{error}");
    }
}
