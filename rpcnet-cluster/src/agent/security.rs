//! The security configuration of a cluster in one file: TLS certificates for calls, and keys for gossip.

use std::{
    io,
    path::{Path, PathBuf},
};

use rpcnet::transport::{
    InvalidIdentityPattern,
    tls::{Tls, TlsError},
};
use rpcnet::workspace::text::{self, is_blank, is_quote};
use serde::{Deserialize, Deserializer};
use thiserror::Error;

use super::{key_file::KeyFile, keyring::Keyring, seal::KeyError};

/// The newest version of the format of the configuration file that this release reads.
const FORMAT_VERSION: u32 = 1;

/// The security configuration of a cluster: mutual TLS for calls between processes, and a keyring for gossip.
///
/// It is usually loaded from a file:
///
/// ```toml
/// [tls]
/// certificate = "tls.crt"         # the certificate of this process, followed by its intermediate certificates
/// key = "tls.key"
/// roots = "ca.crt"                # the certificate authority of the cluster
/// revocation_lists = ["ca.crl"]   # optional files of lists in PEM or DER, besides those in `roots`
/// # The accepted identities of servers. By default, the host name of the address is checked.
/// servers = ["spiffe://prod/workers/*"]
///
/// [gossip]
/// keys = "gossip.keys"            # one key per line; the first key encrypts
/// ```
///
/// **Give clients identities that `servers` does not match.** Otherwise each of them could act as a worker. Omit `[gossip]` for a
/// process that only calls: it then cannot join the cluster.
///
/// Paths are relative to the file. Certificates and keys are reloaded when their files change, as long as a server, a channel or
/// a node uses them. You can drop the `Security`. The configuration file itself is read only once. `version = N` before the sections
/// sets the version of its format. The default is 1, and later ones are rejected.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet::Server;
/// use rpcnet_cluster::{ClusterMembership, Security};
///
/// let security = Security::from_file("/etc/cluster/security.toml")?;
/// let server = Server::builder().transport(security.tls()).bind("0.0.0.0:7001").await?;
/// let node = ClusterMembership::builder()
///     .bind_addr("0.0.0.0:7946")
///     .cluster_name("shop")
///     .security(&security)
///     .advertise(server.local_addr())
///     .join()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Security {
    tls: Tls,
    keyring: Keyring,
}

/// An error in the security configuration.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// The configuration file cannot be read.
    #[error("cannot read {}: {cause}", path.display())]
    Read {
        /// The path of the configuration file.
        path: PathBuf,
        /// The system's error, which the message includes.
        cause: io::Error,
    },
    /// The configuration file has a syntax error, an unknown setting or a missing setting.
    #[error("invalid security configuration {}: {cause}", path.display())]
    Syntax {
        /// The path of the configuration file.
        path: PathBuf,
        /// The error and its position.
        cause: String,
    },
    /// A pattern in `servers` is invalid.
    #[error(transparent)]
    InvalidServerPattern(#[from] InvalidIdentityPattern),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The gossip keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// The configuration file is in the format of a later release of RpcNet.
    #[error(
        "{} has format version {version}, but this release of RpcNet reads up to version {FORMAT_VERSION}; upgrade RpcNet, or \
         write the file in the older format",
        path.display()
    )]
    #[non_exhaustive]
    NewerVersion {
        /// The path of the configuration file.
        path: PathBuf,
        /// The version of the file.
        version: u32,
    },
}

/// The part of the file that all versions of the format have.
#[derive(Deserialize)]
struct FileVersion {
    version: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SecurityFile {
    #[serde(rename = "version")]
    _version: Option<u32>,
    tls: TlsSection,
    gossip: Option<GossipSection>,
}

impl SecurityFile {
    fn read(path: &Path) -> Result<Self, SecurityError> {
        let read =
            |cause| SecurityError::Read { path: text::shown_path(path, "the security setting"), cause };
        if path.is_dir() {
            let problem = "it is a folder; use the path of the file `security.toml` in it";
            return Err(read(io::Error::new(io::ErrorKind::IsADirectory, problem)));
        }

        Self::parse(path, &text::read(path).map_err(read)?)
    }

    fn parse(path: &Path, text: &str) -> Result<Self, SecurityError> {
        let syntax = |error: toml::de::Error| SecurityError::Syntax {
            path: path.to_owned(),
            cause: describe_syntax_error(text, &error),
        };

        // The version is checked first, because a newer file can have other settings.
        let FileVersion { version } = toml::from_str(text).map_err(syntax)?;
        if let Some(version) = version.filter(|&version| version > FORMAT_VERSION) {
            return Err(SecurityError::NewerVersion { path: path.to_owned(), version });
        }

        let file: Self = toml::from_str(text).map_err(syntax)?;
        match file.empty_path() {
            Some(setting) => {
                let cause = format!("`{setting}` is empty; set it to the path of a file");
                Err(SecurityError::Syntax { path: path.to_owned(), cause })
            }
            None => Ok(file),
        }
    }

    /// Returns the name of a setting whose path is empty.
    fn empty_path(&self) -> Option<&'static str> {
        let TlsSection { certificate, key, roots, revocation_lists, .. } = &self.tls;
        let keys = self.gossip.as_ref().map(|gossip| ("keys", &gossip.keys));
        let lists = revocation_lists.iter().map(|path| ("revocation_lists", path));
        let mut paths = [("certificate", certificate), ("key", key), ("roots", roots)]
            .into_iter()
            .chain(keys)
            .chain(lists);

        paths.find(|(_, path)| path.as_os_str().is_empty()).map(|(setting, _)| setting)
    }
}

fn resolve(security_file: &Path, relative: &Path) -> PathBuf {
    security_file.parent().unwrap_or(Path::new("")).join(relative)
}

/// Returns the position and the cause of an error. The message of `toml` would quote the line, but the file can be that of a key.
fn describe_syntax_error(text: &str, error: &toml::de::Error) -> String {
    let start = error.span().map_or(0, |span| span.start);
    let (before, after) = text.split_at_checked(start).unwrap_or(("", text));
    let line_number = before.split('\n').count();
    let mut line = before.rsplit('\n').take(1).chain(after.lines().take(1)).flat_map(str::chars);

    let cause = if line.any(|character| !character.is_ascii() && (is_blank(character) || is_quote(character)))
    {
        "the line has a no-break space, an invisible character or a typographic quote; type it again"
    } else if !text.contains('[') && !text.contains("tls") {
        "the file has no section `[tls]`; use the path of `security.toml`, and not that of a key, token or certificate"
    } else {
        &without_input(error.message())
    };
    format!("line {line_number}: {cause}")
}

/// Removes the name or the value that a message of serde quotes, because it can be a secret. The parser's own messages quote nothing.
fn without_input(message: &str) -> String {
    let quoting = ["unknown field", "invalid type", "invalid value"];
    let Some(problem) = quoting.into_iter().find(|problem| message.starts_with(problem)) else {
        return message.to_owned();
    };

    match message.rsplit_once(", expected ") {
        Some((_, expected)) => format!("{problem}, expected {expected}"),
        None => problem.to_owned(),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TlsSection {
    certificate: PathBuf,
    key: PathBuf,
    roots: PathBuf,
    #[serde(default, deserialize_with = "one_or_many")]
    revocation_lists: Vec<PathBuf>,
    #[serde(default, deserialize_with = "one_or_many")]
    servers: Vec<String>,
}

fn one_or_many<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string, or a list of strings")]
    enum Values<T> {
        One(T),
        Many(Vec<T>),
    }

    Ok(match Values::deserialize(deserializer)? {
        Values::One(value) => vec![value],
        Values::Many(values) => values,
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GossipSection {
    keys: PathBuf,
}

impl Security {
    /// Loads the configuration from a file, including the certificates and keys that it refers to.
    ///
    /// # Errors
    ///
    /// Returns an error if one of the files cannot be read or is invalid. See [`SecurityError`].
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, SecurityError> {
        let path = path.as_ref();
        let file = SecurityFile::read(path)?;
        let resolve = |relative: &Path| resolve(path, relative);

        let mut tls = Tls::builder()
            .certificate(resolve(&file.tls.certificate), resolve(&file.tls.key))
            .roots(resolve(&file.tls.roots));
        for lists in &file.tls.revocation_lists {
            tls = tls.revocation_lists(resolve(lists));
        }
        for pattern in file.tls.servers {
            tls = tls.server_identity(pattern.parse()?);
        }
        let keyring = match &file.gossip {
            Some(gossip) => KeyFile::load(resolve(&gossip.keys))?,
            None => Keyring::placeholder()?,
        };
        Ok(Self { tls: tls.build()?, keyring })
    }

    /// Returns the paths of the roots and of the revocation lists that a security file names, without reading those. For `rpcnet-cli`.
    #[doc(hidden)]
    pub fn trust_paths(path: &Path) -> Result<(PathBuf, Vec<PathBuf>), SecurityError> {
        let TlsSection { roots, revocation_lists, .. } = SecurityFile::read(path)?.tls;
        Ok((resolve(path, &roots), revocation_lists.iter().map(|lists| resolve(path, lists)).collect()))
    }

    /// Creates a configuration without a file.
    pub fn new(tls: Tls, keyring: Keyring) -> Self {
        Self { tls, keyring }
    }

    /// Returns the TLS transport for the servers and clients of this process.
    pub fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// Returns `false` if the file has no section `[gossip]`.
    pub fn has_gossip_key(&self) -> bool {
        !self.keyring.is_placeholder()
    }

    /// Returns the keyring for the gossip of this process. Without a [gossip key](Self::has_gossip_key), no node
    /// starts with it.
    pub fn keyring(&self) -> Keyring {
        self.keyring.clone()
    }

    /// Reloads certificates and keys immediately instead of within ten seconds. Returns whether something has changed.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be read or is invalid. The previous certificates or keys then stay in use.
    pub fn reload(&self) -> Result<bool, SecurityError> {
        Ok(self.keyring.file().map_or(Ok(false), |file| file.reload())? | self.tls.reload()?)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::test_support::fixture::{RELEASES, fixture_path};

    #[test]
    fn reads_the_security_files_of_all_releases() {
        for release in RELEASES {
            let path = fixture_path(release).join("security.toml");
            let text = fs::read_to_string(&path).unwrap();

            for text in [format!("version = 1\n{text}"), text] {
                let SecurityFile { tls, gossip, .. } = SecurityFile::parse(&path, &text).unwrap();
                let paths = ["tls.crt", "tls.key", "ca.crt", "gossip.keys"].map(PathBuf::from);
                assert_eq!([tls.certificate, tls.key, tls.roots, gossip.unwrap().keys], paths);
                assert_eq!(tls.servers, ["spiffe://prod/workers/*"]);
            }
        }
    }

    #[test]
    fn rejects_a_security_file_of_a_newer_version() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("security.toml");
        let valid = fs::read_to_string(fixture_path("92f950c/security.toml")).unwrap();

        for settings in [valid.as_str(), "[vault]\nrole = 'orders'"] {
            fs::write(&path, format!("version = 2\n{settings}")).unwrap();
            let error = Security::from_file(&path).unwrap_err().to_string();
            assert!(error.contains("security.toml") && error.contains("format version 2"), "{error}");
        }
    }
}
