//! The URL of a store: one server, the nodes of a cluster, or sentinels.

use std::fmt;

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo as _, RedisConnectionInfo};

use super::settings::RedisSettings;
use crate::idempotency::backends::url::StoreUrl;

const SENTINEL_PORT: u16 = 26_379;

const URL_FORMS: &str = "write `redis://user:password@host:port/database`, `redis+unix:///path` or \
                         `redis+sentinel://user:password@host:port,host:port/primary-name`, with `rediss` for TLS, and \
                         percent-encode special characters of the password";

/// The servers at which the search for the primary starts. `Display` shows no credentials.
pub(super) struct Location {
    /// At least one. All have the login of the primary, also if they are sentinels.
    pub(super) seeds: Vec<ConnectionInfo>,
    /// Present if the seeds are sentinels.
    pub(super) sentinel: Option<SentinelLocation>,
}

pub(super) struct SentinelLocation {
    pub(super) primary_name: String,
    /// The login at the sentinels.
    pub(super) login: RedisConnectionInfo,
}

impl Location {
    /// Parses a URL whose parameters can also override `settings`.
    pub(super) fn parse_with_settings(url: &str, settings: &mut RedisSettings) -> Result<Self, String> {
        let mut url = StoreUrl::new(url);
        settings.apply_url(&mut url)?;

        let location = Self::parse(&url.with_base(url.base()))?;
        url.reject_unknown_parameters(location.parameter_names())?;
        Ok(location)
    }

    /// Parses a URL. The error contains no part of it, because any part of an invalid URL can be the password.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        Self::parse_parts(crate::base::text::unquote(url))
            .map_err(|problem| format!("invalid URL: {problem}; {URL_FORMS}"))
    }

    fn parse_parts(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once(':').ok_or("it has no scheme")?;
        if scheme.ends_with("unix") {
            let socket = url.into_connection_info().map_err(|error| error.to_string())?;
            return Ok(Self { seeds: vec![socket], sentinel: None });
        }

        let rest = rest.strip_prefix("//").ok_or("it has no scheme")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if path.contains('@') {
            return Err("it has an `@` after the host".to_owned());
        }

        let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |index| index + 1));
        let (scheme, path, sentinel) = match scheme.strip_suffix("+sentinel") {
            Some(scheme) => {
                let (sentinel, path) = SentinelLocation::parse(path)?;
                (scheme, path, Some(sentinel))
            }
            None => (scheme.strip_suffix("+cluster").unwrap_or(scheme), path, None),
        };

        let seed = |host: &str| {
            let mut url = redis::parse_redis_url(&format!("{scheme}://{login}{}{path}", host.trim()))
                .ok_or("its scheme, a host or a port is invalid")?;
            if sentinel.is_some() && url.port().is_none() {
                url.set_port(Some(SENTINEL_PORT)).map_err(|()| "a host is missing")?;
            }
            url.into_connection_info().map_err(|error| error.to_string())
        };
        let seeds = hosts.split(',').map(seed).collect::<Result<_, String>>()?;
        Ok(Self { seeds, sentinel })
    }

    /// Returns the parameters that have an effect in a URL of this form.
    pub(super) fn parameter_names(&self) -> &'static [&'static str] {
        match self.seeds[0].addr() {
            ConnectionAddr::Unix(_) => &["protocol", "user", "pass", "db"],
            _ if self.sentinel.is_some() => &["protocol", "sentinel_user", "sentinel_pass"],
            _ => &["protocol"],
        }
    }

    pub(super) fn uses_tls(&self) -> bool {
        matches!(self.seeds[0].addr(), ConnectionAddr::TcpTls { .. })
    }
}

impl SentinelLocation {
    /// Parses the path and the query. Also returns their rest, which belongs to the primary.
    fn parse(path: &str) -> Result<(Self, &str), String> {
        let path = path.strip_prefix('/').unwrap_or(path);
        let (name, rest) = path.split_at(path.find(['/', '?', '#']).unwrap_or(path.len()));
        if name.is_empty() {
            return Err("the name of the primary is missing".to_owned());
        }

        let url = redis::parse_redis_url(&format!("redis://sentinel{rest}")).ok_or("its path is invalid")?;
        let mut login = RedisConnectionInfo::default();
        for (key, value) in url.query_pairs() {
            login = match &*key {
                "sentinel_user" => login.set_username(value),
                "sentinel_pass" => login.set_password(value),
                _ => login,
            };
        }
        Ok((Self { primary_name: name.to_owned(), login }, rest))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<_> = self.seeds.iter().map(|seed| seed.addr().to_string()).collect();
        f.write_str(&addresses.join(","))?;
        self.sentinel.as_ref().map_or(Ok(()), |sentinel| write!(f, "/{}", sentinel.primary_name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_shown_without_its_password() {
        for (url, shown) in [
            ("redis://app:secret@a/2", "a:6379"),
            (" rediss://:secret@a:1,b:2\n", "a:1,b:2"),
            ("redis+cluster://:secret@a:1, b:2", "a:1,b:2"),
            #[cfg(unix)]
            ("redis+unix:///x?pass=secret", "/x"),
            ("redis+sentinel://:secret@a,b:2/main/3?sentinel_pass=other", "a:26379,b:2/main"),
        ] {
            let location = Location::parse(url).unwrap();
            assert_eq!(location.to_string(), shown);
            assert!(
                location.seeds.iter().all(|seed| seed.redis_settings().password() == Some("secret")),
                "{url}"
            );
        }
    }

    #[test]
    fn sentinels_have_their_own_login() {
        let location =
            Location::parse("rediss+sentinel://a/main/3?sentinel_user=app&sentinel_pass=a%40b").unwrap();
        assert!(location.uses_tls());
        assert_eq!(location.seeds[0].redis_settings().db(), 3);

        let login = location.sentinel.unwrap().login;
        assert_eq!((login.username(), login.password()), (Some("app"), Some("a@b")));
    }

    #[test]
    fn error_for_an_invalid_url_contains_no_part_of_it() {
        for url in [
            "",
            "secret",
            "app:secret@a",
            "http://:secret@a",
            "redis://:secret",
            "redis://:secret@a,",
            "redis://secret:1/secret@a",
            "redis://secret:1#secret@a",
            "redis://a/secret",
            "redis+sentinel://:secret@a",
            "redis+unix://secret/x",
        ] {
            let error = Location::parse(url).err().unwrap_or_else(|| panic!("{url} is valid"));
            assert!(error.starts_with("invalid URL") && !error.contains("secret"), "{url}: {error}");
        }
    }
}
