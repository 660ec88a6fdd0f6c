//! Converts the address of a git repository to a URL for a manifest. No message quotes it, because it can have a token.

use rpcnet::workspace::text::unquote;
use url::Url;

const FORMS: &str = "--git needs a URL such as `https://HOST/PATH` or `git@HOST:PATH`; give a password to a credential helper of git; \
                     for a folder, use --path";

const SCHEMES: [&str; 5] = ["https", "http", "ssh", "git", "file"];

/// A URL that cargo accepts, without parameters, and with no login except the user of SSH.
pub(super) struct GitUrl {
    url: Url,
    /// Whether the address had a login or parameters, which can be a token.
    pub(super) is_shortened: bool,
    /// Whether the address was `HOST:PATH` with a path in the home folder, which a URL starts at the root.
    pub(super) was_relative: bool,
}

impl GitUrl {
    pub(super) fn parse(address: &str) -> Result<Self, &'static str> {
        let address = unquote(address);
        if address.contains("://") {
            // Cargo.lock and pip write the prefix.
            return Self::without_secrets(address.trim_start_matches("git+"));
        }

        // The hosting services expect the path without a home folder.
        let (authority, path) = split_scp_form(address).ok_or(FORMS)?;
        let url = Self::without_secrets(&format!("ssh://{authority}/{}", path.trim_start_matches('/')))?;
        Ok(Self { was_relative: !path.starts_with(['/', '~']), ..url })
    }

    pub(super) fn as_str(&self) -> &str {
        self.url.as_str()
    }

    /// Returns whether a container can fetch the repository without the files of its host.
    pub(super) fn works_in_container(&self) -> bool {
        matches!(self.url.scheme(), "https" | "http" | "git")
    }

    /// Returns whether the path has an `@`. A `/` in a login ends the authority early, so that its rest counts as the path.
    pub(super) fn may_have_login(&self) -> bool {
        self.url.has_host() && self.url.path().contains('@')
    }

    fn without_secrets(address: &str) -> Result<Self, &'static str> {
        let given = Url::parse(address).map_err(|_| FORMS)?;
        let is_split_password = given.password().is_some() && given.path().contains('@');
        if !SCHEMES.contains(&given.scheme()) || matches!(given.path(), "" | "/") || is_split_password {
            return Err(FORMS);
        }

        let mut url = given.clone();
        url.set_query(None);
        url.set_fragment(None);

        // The two setters fail only for a URL that cannot have a login. With HTTP, a token can take the place of the user.
        let _ = url.set_password(None);
        if url.scheme() != "ssh" {
            let _ = url.set_username("");
        }
        Ok(Self { is_shortened: url != given, url, was_relative: false })
    }
}

/// Splits `USER@HOST:PATH` or `HOST:~/PATH` at the colon.
fn split_scp_form(address: &str) -> Option<(&str, &str)> {
    let host_end = address.find("]:").map_or_else(|| address.find(':'), |bracket| Some(bracket + 1))?;
    let (authority, path) = (&address[..host_end], &address[host_end + 1..]);

    let is_remote = authority.contains('@') || path.starts_with('~');
    (is_remote && !authority.contains('/') && !path.contains('@')).then_some((authority, path))
}
