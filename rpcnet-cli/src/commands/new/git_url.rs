//! Converts the address of a git repository to a URL for a manifest. No error quotes it, because it can have a token.

use rpcnet::workspace::text::{is_blank, may_be_secret, unquote};

const FORMS: &str =
    "--git needs a URL such as `https://HOST/PATH` or `git@HOST:PATH`; for a folder, use --path";

const INVALID_HOST: &str = "--git has an invalid host or port; if it has a password, remove it, and give it to a credential helper of git";

/// A URL that cargo accepts, and that can be published.
pub(super) struct GitUrl {
    pub(super) text: String,
    /// Whether the address had a login or parameters, which can be a token.
    pub(super) is_shortened: bool,
}

impl GitUrl {
    pub(super) fn parse(address: &str) -> Result<Self, &'static str> {
        let address = unquote(address);
        let (scheme, rest) = match address.split_once("://") {
            Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest.to_owned()),
            None => ("ssh".to_owned(), convert_scp_form(address).ok_or(FORMS)?),
        };

        // Cargo.lock and pip write the prefix.
        match scheme.trim_start_matches("git+") {
            _ if rest.is_empty() => Err(FORMS),
            "file" => Ok(Self { text: format!("file://{rest}"), is_shortened: false }),
            scheme @ ("https" | "http" | "ssh" | "git") => Self::without_secrets(scheme, &rest),
            _ => Err(FORMS),
        }
    }

    /// Returns whether a container can fetch the repository without the files of its host.
    pub(super) fn works_in_container(&self) -> bool {
        self.text.starts_with("http") || self.text.starts_with("git:")
    }

    fn without_secrets(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let path = path.split(['?', '#']).next().unwrap_or_default();

        // A `/` in a login ends the authority early, and its rest looks like a path.
        let is_plain_domain = host.contains('.') && !host.contains(':');
        let has_split_login = !is_plain_domain && path.replace("/@", "").contains('@');
        if !is_host_and_port(host) || has_split_login {
            return Err(INVALID_HOST);
        }

        // Only SSH needs the user. With HTTP, a token can take its place.
        let user = login.split(':').next().unwrap_or_default();
        let keeps_user = scheme == "ssh" && !user.is_empty() && !may_be_secret(user);
        let public = if keeps_user { format!("{user}@{host}{path}") } else { format!("{host}{path}") };

        Ok(Self { is_shortened: public != rest, text: format!("{scheme}://{public}") })
    }
}

/// Converts `USER@HOST:PATH` to `USER@HOST/PATH`, as the hosting services expect it.
fn convert_scp_form(address: &str) -> Option<String> {
    let host_end = address.find("]:").map_or_else(|| address.find(':'), |bracket| Some(bracket + 1))?;
    let (authority, path) = (&address[..host_end], &address[host_end + 1..]);

    // Otherwise it is a folder, a mistyped scheme, or a login with a password.
    let is_remote = authority.contains(['@', '.']) && !authority.contains(['/', '\\']);
    (is_remote && !path.is_empty() && !path.contains('@'))
        .then(|| format!("{authority}/{}", path.trim_start_matches('/')))
}

fn is_host_and_port(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some(parts) if !text.ends_with(']') => parts,
        _ => (text, ""),
    };

    let is_host = !host.is_empty() && !host.contains(is_blank) && !host.contains(['?', '#']);
    is_host && (port.is_empty() || port.parse::<u16>().is_ok())
}
