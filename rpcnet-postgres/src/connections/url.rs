//! Reads the URL of a database without logging its values.

use rpcnet::private::{StoreUrl, without_logs};
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::error::DatabaseError;

/// The parameters that sqlx reads, besides `options[name]`.
const PARAMETERS: [&str; 18] = [
    "application_name",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "password",
    "port",
    "ssl-ca",
    "ssl-cert",
    "ssl-key",
    "ssl-mode",
    "ssl-root-cert",
    "sslcert",
    "sslkey",
    "sslmode",
    "sslrootcert",
    "statement-cache-capacity",
    "user",
];

/// Returns the connection settings for each host of a URL, and warns about each parameter that has no effect.
pub(super) fn parse(mut url: StoreUrl<'_>) -> Result<Vec<PgConnectOptions>, DatabaseError> {
    // sqlx accepts any scheme.
    let (scheme, rest) = url.base().split_once("://").ok_or(DatabaseError::Settings)?;
    if scheme != "postgres" && scheme != "postgresql" {
        return Err(DatabaseError::Settings);
    }

    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |index| index + 1));
    let listed_hosts = take_host_list(&mut url)?;
    let uses_system_roots = url.get("sslrootcert").is_some_and(|file| file == "system");
    let has_mode = url.get("sslmode").or_else(|| url.get("ssl-mode")).is_some();
    // The store always connects to the primary.
    url.take("target_session_attrs");

    let parse_host = |host: &str| {
        // sqlx logs an unknown parameter with its value, which can be the password after a misspelled name.
        let text = url.with_base(&format!("{scheme}://{login}{}{path}", host.trim()));
        let parsed = without_logs(|| text.parse::<PgConnectOptions>());
        let options = parsed.map_err(|_| DatabaseError::Settings)?;

        // sqlx always trusts the certificates of the system. As in libpq, naming them turns the verification on.
        Ok(match (uses_system_roots, has_mode) {
            (false, _) => options,
            (true, true) => options.ssl_root_cert_from_pem(Vec::new()),
            (true, false) => options.ssl_root_cert_from_pem(Vec::new()).ssl_mode(PgSslMode::VerifyFull),
        })
    };
    let hosts = listed_hosts.as_deref().unwrap_or(hosts);
    let options: Vec<_> = hosts.split(',').map(parse_host).collect::<Result<_, DatabaseError>>()?;

    // libpq refuses such a URL, but release 0.2.1 connects with it.
    let is_verified = |host: &PgConnectOptions| matches!(host.get_ssl_mode(), PgSslMode::VerifyFull);
    if uses_system_roots && !options.iter().all(is_verified) {
        tracing::warn!(
            "the store's URL has `sslrootcert=system` and a weak `sslmode`, so another server can pose as the database; \
             remove `sslmode`, or set it to `verify-full`"
        );
    }

    url.warn_about_unknown_parameters(|name| PARAMETERS.contains(&name) || name.starts_with("options"));
    Ok(options)
}

/// Converts the parameters `host=a,b&port=1,2` to `a:1,b:2`. Leaves a single host to sqlx.
fn take_host_list(url: &mut StoreUrl<'_>) -> Result<Option<String>, DatabaseError> {
    let Some(hosts) = url.get("host").filter(|hosts| hosts.contains(',')) else { return Ok(None) };
    url.take("host");

    let ports = url.take("port").unwrap_or_default();
    let ports: Vec<_> = ports.split(',').collect();
    if ports.len() != 1 && ports.len() != hosts.split(',').count() {
        return Err(DatabaseError::Settings);
    }

    let address = |(host, port): (&str, &&str)| match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{}:{port}", host.replace('/', "%2F")),
    };
    Ok(Some(hosts.split(',').zip(ports.iter().cycle()).map(address).collect::<Vec<_>>().join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_the_url_of_another_database() {
        assert!(matches!(parse(StoreUrl::new("mysql://shop@db/orders")), Err(DatabaseError::Settings)));
    }

    #[test]
    fn each_host_gets_the_other_settings() {
        for url in [
            "postgres://shop:a,b@one:1,two:2/orders?target_session_attrs=read-write&sslrootcert=system",
            "postgresql://shop@/orders?host=one,two&port=1,2&sslrootcert=system",
        ] {
            let hosts = parse(StoreUrl::new(url)).unwrap();
            let addresses: Vec<_> = hosts.iter().map(|host| (host.get_host(), host.get_port())).collect();
            assert_eq!(addresses, [("one", 1), ("two", 2)]);

            for host in &hosts {
                assert_eq!((host.get_username(), host.get_database()), ("shop", Some("orders")));
                assert!(matches!(host.get_ssl_mode(), PgSslMode::VerifyFull));
            }
        }
    }
}
