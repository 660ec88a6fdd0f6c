//! Converts the address of a git repository to a URL for a manifest. No error quotes it, because it can have a token.

use rpcnet::workspace::text::{is_blank, may_be_secret, unquote};

const FORMS: &str =
    "--git needs a URL such as `https://HOST/PATH` or `git@HOST:PATH`; for a folder, use --path";

const INVALID_HOST: &str = "--git has an invalid host or port; if it has a password, remove it, and give it to a credential helper of git; write an `@` in its path as `%40`";

/// The user of SSH at AWS has 20 bytes, and a token of GitLab has 26.
const USER_BYTES_MAX: usize = 20;

const SCHEMES: [&str; 5] = ["https", "http", "ssh", "git", "file"];

/// A URL that cargo accepts, and that can be published.
pub(super) struct GitUrl {
    pub(super) text: String,
    /// Whether the address had a login or parameters, which can be a token.
    pub(super) is_shortened: bool,
    /// Whether the text can still contain a login, so that no message may quote it.
    pub(super) may_have_login: bool,
    /// Whether the address was `HOST:PATH` with a path in the home folder, which a URL starts at the root.
    pub(super) was_relative: bool,
}

impl GitUrl {
    pub(super) fn parse(address: &str) -> Result<Self, &'static str> {
        let address = unquote(address);
        let Some((scheme, rest)) = address.split_once("://") else {
            let (authority, path) = split_scp_form(address).ok_or(FORMS)?;

            // The hosting services expect the path without a home folder.
            let url = Self::without_secrets("ssh", &format!("{authority}/{}", path.trim_start_matches('/')))?;
            return Ok(Self { was_relative: !path.starts_with(['/', '~']), ..url });
        };

        // Cargo.lock and pip write the prefix.
        match scheme.to_ascii_lowercase().trim_start_matches("git+") {
            _ if rest.is_empty() => Err(FORMS),
            scheme if SCHEMES.contains(&scheme) => Self::without_secrets(scheme, rest),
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

        // A `/` in a login ends the authority early. Its rest then looks like a host and a path with an `@`, which a real path can
        // have too. Only a password before it, or an invalid host, proves the mistake.
        let may_have_login = scheme != "file" && path.contains('@');
        let is_split_password = may_have_login && login.contains(':');
        if scheme != "file" && (!is_host_and_port(host) || is_split_password) {
            return Err(INVALID_HOST);
        }

        // Only SSH needs the user. With HTTP, a token can take its place.
        let user = login.split(':').next().unwrap_or_default();
        let keeps_user = scheme == "ssh" && !user.is_empty() && !may_be_token(user);
        let public = if keeps_user { format!("{user}@{host}{path}") } else { format!("{host}{path}") };

        let is_shortened = public != rest;
        Ok(Self { text: format!("{scheme}://{public}"), is_shortened, may_have_login, was_relative: false })
    }
}

fn may_be_token(name: &str) -> bool {
    let is_mail_address = name.contains('@') || name.contains("%40");
    let is_words = !name.contains(|character: char| character.is_ascii_digit() || character.is_uppercase());

    may_be_secret(name) || (name.len() > USER_BYTES_MAX && !is_mail_address && !is_words)
}

/// Splits `USER@HOST:PATH` or `ALIAS:PATH` at the colon.
fn split_scp_form(address: &str) -> Option<(&str, &str)> {
    let host_end = address.find("]:").map_or_else(|| address.find(':'), |bracket| Some(bracket + 1))?;
    let (authority, path) = (&address[..host_end], &address[host_end + 1..]);

    // Otherwise it is a folder, a drive, a mistyped scheme, or a login with a password.
    let is_scheme = SCHEMES.contains(&authority.to_ascii_lowercase().as_str());
    let is_alias = authority.len() > 1 && !is_scheme && (path.contains('/') || path.ends_with(".git"));
    let is_remote = (is_alias || authority.contains(['@', '.'])) && !authority.contains(['/', '\\']);

    (is_remote && !path.is_empty() && !path.contains('@')).then_some((authority, path))
}

fn is_host_and_port(text: &str) -> bool {
    let (host, port) = match text.rsplit_once(':') {
        Some(parts) if !text.ends_with(']') => parts,
        _ => (text, ""),
    };

    let is_host = !host.is_empty() && !host.contains(is_blank) && !host.contains(['?', '#']);
    is_host && (port.is_empty() || port.parse::<u16>().is_ok())
}
