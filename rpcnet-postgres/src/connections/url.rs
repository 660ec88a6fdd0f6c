//! Reads the URL of a database without logging its values.

use rpcnet::workspace::StoreUrl;
use sqlx::postgres::PgConnectOptions;

use super::{
    password_file,
    tls::{self, Stated, TlsDefault},
};
use crate::error::{DatabaseError, ESCAPE_ADVICE};

/// The parameters that sqlx reads.
const PARAMETERS: [&str; 19] = [
    "application_name",
    "dbname",
    "host",
    "hostaddr",
    "options",
    "options[NAME]",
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

/// The parameters of libpq that sqlx lacks, each with the values that need no action. `None` stands for all: the store has its own
/// timeouts, replaces silent connections, and always connects to the primary.
const LIBPQ_PARAMETERS: [(&str, Option<&[&str]>); 31] = [
    ("client_encoding", None),
    ("connect_timeout", None),
    ("fallback_application_name", None),
    ("gssdelegation", None),
    ("gsslib", None),
    ("keepalives", None),
    ("keepalives_count", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("krbsrvname", None),
    ("load_balance_hosts", None),
    ("sslcompression", None),
    ("sslsni", None),
    ("target_session_attrs", None),
    ("tcp_user_timeout", None),
    ("channel_binding", Some(&["disable", "prefer"])),
    ("gssencmode", Some(&["disable", "prefer"])),
    ("ssl_min_protocol_version", Some(&["TLSv1", "TLSv1.1", "TLSv1.2"])),
    ("sslcertmode", Some(&["allow"])),
    ("sslnegotiation", Some(&["postgres", "direct"])),
    ("passfile", Some(&[])),
    ("replication", Some(&[])),
    ("require_auth", Some(&[])),
    ("requirepeer", Some(&[])),
    ("requiressl", Some(&[])),
    ("service", Some(&[])),
    ("ssl", Some(&[])),
    ("ssl_max_protocol_version", Some(&[])),
    ("sslcrl", Some(&[])),
    ("sslcrldir", Some(&[])),
    ("sslpassword", Some(&[])),
];

/// Returns the connection settings for each host of a URL.
pub(super) fn parse(
    mut url: StoreUrl<'_>,
    default: TlsDefault,
) -> Result<Vec<PgConnectOptions>, DatabaseError> {
    // sqlx accepts any scheme.
    let (scheme, rest) = url.base().split_once("://").ok_or(DatabaseError::Settings)?;
    if scheme != "postgres" && scheme != "postgresql" {
        return Err(DatabaseError::Settings);
    }

    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |index| index + 1));
    let listed_hosts = take_host_list(&mut url, hosts)?;
    take_libpq_parameters(&mut url)?;

    let has_password = login.split_once(':').is_some_and(|(_, password)| password != "@")
        || url.parameters().any(|(name, _)| name == "password")
        || std::env::var("PGPASSWORD").is_ok();

    let parse_host = |host: &str| match host.trim() {
        // A URL with a login or a port needs a host for sqlx, but not for libpq.
        port if (port.is_empty() || port.starts_with(':')) && !login.contains('#') => {
            let host = if url.get("hostaddr").is_some() { "localhost" } else { "" };
            parse_with_driver(
                &format!("{scheme}://{host}{path}"),
                &as_parameters(login, port),
                &url,
                has_password,
            )
        }
        host => parse_with_driver(&format!("{scheme}://{login}{host}{path}"), "", &url, has_password),
    };
    let hosts = listed_hosts.as_deref().unwrap_or(hosts);
    let options: Vec<_> = hosts.split(',').map(parse_host).collect::<Result<_, DatabaseError>>()?;
    url.reject_unknown_parameters(&PARAMETERS).map_err(DatabaseError::Url)?;

    let stated = Stated::read(&url)?;
    options.into_iter().map(|options| tls::select_mode(options, stated, default)).collect()
}

/// Removes the parameters that only libpq reads. Returns an error if one asks for a protection or a login that the driver lacks.
fn take_libpq_parameters(url: &mut StoreUrl<'_>) -> Result<(), DatabaseError> {
    for (name, harmless_values) in LIBPQ_PARAMETERS {
        // An error for an unknown parameter lists the names that were taken.
        let Some(value) = url.get(name).and_then(|_| url.take(name)) else { continue };
        if harmless_values.is_none_or(|values| values.contains(&&*value)) {
            continue;
        }

        let substitute = match name {
            "channel_binding" | "gssencmode" | "requiressl" | "ssl" => ", and set `sslmode=verify-full`",
            "passfile" => ", and set PGPASSFILE",
            "service" => ", and put the settings of that service into the URL",
            "sslpassword" => ", and use a key without a password",
            _ => "",
        };
        return Err(DatabaseError::Url(format!(
            "the driver does not support the parameter `{name}` of the URL: remove it{substitute}"
        )));
    }
    Ok(())
}

/// Converts `user:password@` and `:port` to parameters, each with a trailing `&`.
fn as_parameters(login: &str, port: &str) -> String {
    let login = login.strip_suffix('@').unwrap_or(login);
    let (user, password) = login.split_once(':').unwrap_or((login, ""));

    [("user", user), ("password", password), ("port", port.strip_prefix(':').unwrap_or(port))]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}={}&", value.replace('+', "%2B").replace('&', "%26")))
        .collect()
}

fn is_read_by_driver(name: &str) -> bool {
    PARAMETERS.contains(&name) || name.starts_with("options[")
}

/// Passes the URL of one host to sqlx, without the input that sqlx would log. `login` precedes its parameters.
fn parse_with_driver(
    base: &str,
    login: &str,
    url: &StoreUrl<'_>,
    has_password: bool,
) -> Result<PgConnectOptions, DatabaseError> {
    // The value of an unknown parameter can be the password after a misspelled name. A parameter after `#` has no effect.
    let parameters =
        Vec::from_iter(url.parameters().filter(|(name, _)| is_read_by_driver(name) && !base.contains('#')));
    let base = base.split('#').next().unwrap_or(base);

    // With an empty password, sqlx does not read the password file.
    let parse = |query: &str| format!("{base}?{login}{query}").parse::<PgConnectOptions>();
    let parse_without_password = |query: &str| parse(&format!("{query}&password="));

    if parse_without_password("").is_err() {
        return Err(DatabaseError::Url(format!(
            "the URL has an invalid password, host or port; {ESCAPE_ADVICE}"
        )));
    }
    if let Some((name, _)) = parameters.iter().find(|(_, text)| parse_without_password(text).is_err()) {
        return Err(invalid_parameter(name));
    }

    let query = Vec::from_iter(parameters.iter().map(|(_, text)| *text)).join("&");
    Ok(if has_password {
        parse(&query)?
    } else {
        password_file::add_password(parse_without_password(&query)?)
    })
}

fn invalid_parameter(name: &str) -> DatabaseError {
    let expected = match name {
        "sslmode" | "ssl-mode" => "`disable`, `allow`, `prefer`, `require`, `verify-ca` or `verify-full`",
        "hostaddr" => "an IP address",
        _ => "a whole number in its range",
    };
    DatabaseError::Url(format!(
        "set the parameter `{name}` of the URL to {expected}, and separate parameters with `&`"
    ))
}

/// Converts the parameters `host=a,b&port=1,2` to `a:1,b:2`. Leaves a single host to sqlx.
///
/// Without `port`, they get the ports of `replaced`, which are the hosts before the path.
fn take_host_list(url: &mut StoreUrl<'_>, replaced: &str) -> Result<Option<String>, DatabaseError> {
    let Some(hosts) = url.get("host").filter(|hosts| hosts.contains(',')) else { return Ok(None) };
    url.take("host");

    let stated_ports = url.take("port");
    let ports: Vec<_> = match &stated_ports {
        Some(ports) => ports.split(',').collect(),
        None => replaced.split(',').map(port_of).collect(),
    };
    if ports.len() != 1 && ports.len() != hosts.split(',').count() {
        return Err(DatabaseError::Url("give `port` one value, or one for each `host`".to_owned()));
    }

    let address = |(host, port): (&str, &&str)| match host.contains(':') && !host.starts_with('/') {
        true => format!("[{host}]:{port}"),
        false => format!("{}:{port}", host.replace('/', "%2F").replace(':', "%3A")),
    };
    Ok(Some(hosts.split(',').zip(ports.iter().cycle()).map(address).collect::<Vec<_>>().join(",")))
}

/// Returns an empty text for an address without a port, such as `[::1]`.
fn port_of(address: &str) -> &str {
    match address.rsplit_once(':') {
        Some((_, port)) if !port.ends_with(']') => port,
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use sqlx::postgres::PgSslMode;

    use super::*;

    fn parse(url: StoreUrl<'_>) -> Result<Vec<PgConnectOptions>, DatabaseError> {
        super::parse(url, TlsDefault::Prefer)
    }

    #[test]
    fn rejects_the_url_of_another_database() {
        assert!(matches!(parse(StoreUrl::new("mysql://shop@db/orders")), Err(DatabaseError::Settings)));
    }

    #[test]
    fn an_error_names_the_invalid_part_without_its_value() {
        for (rest, part) in [
            ("db/orders?sslmode=secret", "`sslmode` of the URL to `disable`"),
            ("db/orders?sslmode=require&port=secret", "`port`"),
            ("shop:secret/1@db/orders", "`/` as %2F"),
            ("shop:secret?1@db/orders", "password"),
            ("shop:secret#1@db/orders", "password"),
        ] {
            let error = parse(StoreUrl::new(&format!("postgres://{rest}"))).unwrap_err().to_string();
            assert!(error.contains(part) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn accepts_each_parameter_of_the_driver() {
        for name in PARAMETERS {
            let value = match name {
                "hostaddr" => "127.0.0.1",
                "sslmode" | "ssl-mode" => "require",
                "sslrootcert" | "ssl-root-cert" | "ssl-ca" => "system",
                _ => "1",
            };
            let url = format!("postgres://shop:a@db/orders?{}={value}", name.replace("NAME", "search_path"));
            parse(StoreUrl::new(&url)).expect(name);
        }
    }

    #[test]
    fn a_url_without_a_host_keeps_its_login_and_port() {
        let socket = "/cloudsql/shop:europe-west1:db";

        for (rest, port) in [
            ("app:a+b&c%40@/orders?", 5432),
            ("app:a+b&c%40@:7/orders?", 7),
            (":7?user=app&dbname=orders&", 7),
        ] {
            let hosts = parse(StoreUrl::new(&format!("postgresql://{rest}host={socket}"))).unwrap();
            let [host] = &hosts[..] else { panic!("{rest}") };

            assert_eq!(
                (host.get_username(), host.get_database(), host.get_port()),
                ("app", Some("orders"), port)
            );
            assert_eq!(host.get_socket().unwrap().to_str(), Some(socket));
        }

        let hosts = parse(StoreUrl::new(&format!("postgresql://app@/orders?host={socket},::1"))).unwrap();
        assert_eq!((hosts[0].get_socket().unwrap().to_str(), hosts[1].get_host()), (Some(socket), "[::1]"));
    }

    #[test]
    fn a_list_of_hosts_gets_the_port_before_the_path() {
        for (address, port) in [(":6432", 6432), ("db:6432", 6432), ("[::1]:6432", 6432), ("[::1]", 5432)] {
            let hosts = parse(StoreUrl::new(&format!("postgresql://app@{address}/orders?host=a,b"))).unwrap();
            assert_eq!(Vec::from_iter(hosts.iter().map(PgConnectOptions::get_port)), [port; 2], "{address}");
        }
    }

    #[test]
    fn each_host_gets_the_other_settings() {
        for url in [
            "postgres://shop:a,b@one:1,two:2/orders?target_session_attrs=read-write&sslrootcert=system",
            "postgresql://shop@/orders?host=one,two&port=1,2&sslrootcert=system",
            "postgres://shop@one:1,two:2/orders?application_name=shop&\nsslmode=verify-full",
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
