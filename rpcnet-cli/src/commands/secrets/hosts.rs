//! The host names and IP addresses in certificates. The holder of a name can act as the HTTPS server with this name.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    time::SystemTime,
};

use rcgen::SanType;
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::read_pem;
use crate::output::{self, units};

/// Each certificate has these, for the HTTP port of its own process.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Names and addresses besides the local ones.
pub(super) type Hosts = BTreeSet<String>;

/// Checks a value of `--dns`, and returns it as a certificate would.
pub(super) fn parse(host: &str) -> Result<String, String> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(ip.to_string());
    }

    let is_label = |label: &str| {
        !label.is_empty()
            && label.chars().all(|character| character.is_ascii_alphanumeric() || character == '-')
    };
    if host.strip_prefix("*.").unwrap_or(host).split('.').all(is_label) {
        return Ok(host.to_ascii_lowercase());
    }
    Err(format!("`{host}` is not a host name or IP address; pass each with its own --dns, without a port"))
}

/// Returns the entries of a certificate for the local hosts and `hosts`.
pub(super) fn to_names(hosts: &Hosts) -> Result<Vec<SanType>, rcgen::Error> {
    let to_name = |host: &str| match host.parse() {
        Ok(ip) => Ok(SanType::IpAddress(ip)),
        Err(_) => Ok(SanType::DnsName(host.try_into()?)),
    };

    let further = hosts.iter().map(String::as_str).filter(|host| !LOCAL_HOSTS.contains(host));
    LOCAL_HOSTS.into_iter().chain(further).map(to_name).collect()
}

/// Returns the hosts for a certificate: the `given` ones, or else those of the newest one with this identity in the folders of the
/// authority. Prints the hosts that a renewal drops.
pub(super) fn select(authority: &Path, identity: &str, given: Hosts) -> Hosts {
    let folders = authority.read_dir().into_iter().flatten().flatten();
    let issued =
        Vec::from_iter(folders.filter_map(|folder| Certificate::read(folder.path().join("tls.crt"))));

    let same = issued.iter().filter(|certificate| certificate.identity == identity);
    let Some(earlier) = same.max_by_key(|certificate| certificate.issued_at) else { return given };

    let mut hosts = given;
    if hosts.is_empty() {
        hosts.clone_from(&earlier.hosts);

        // `init` of release 0.2.1 has given its client the names of the worker.
        if !is_worker(identity) {
            let workers =
                Vec::from_iter(issued.iter().filter(|certificate| is_worker(&certificate.identity)));
            hosts.retain(|host| !workers.iter().any(|worker| worker.hosts.contains(host)));
        }
    }

    if !earlier.hosts.is_subset(&hosts) {
        output::note(format_args!(
            "the new certificate drops {} of {}; to keep a name, pass all names with --dns. A client with the name of a \
             worker can act as its HTTPS server",
            units::list(earlier.hosts.difference(&hosts)),
            earlier.path.display()
        ));
    }
    hosts
}

fn is_worker(identity: &str) -> bool {
    identity.contains("/workers/")
}

/// A certificate that was issued earlier.
struct Certificate {
    path: PathBuf,
    identity: String,
    hosts: Hosts,
    /// The start of the validity in seconds, and the time of the file.
    issued_at: (i64, SystemTime),
}

impl Certificate {
    fn read(path: PathBuf) -> Option<Self> {
        let chain = read_pem(&path).ok()?.certificates().ok()?;
        let (_, certificate) = parse_x509_certificate(&chain[0]).ok()?;
        let issued_at =
            (certificate.validity().not_before.timestamp(), path.metadata().ok()?.modified().ok()?);

        let (mut identity, mut hosts) = (None, Hosts::new());
        for name in &certificate.subject_alternative_name().ok()??.value.general_names {
            match *name {
                GeneralName::URI(uri) => identity = Some(uri.to_owned()),
                GeneralName::DNSName(name) => hosts.extend([name.to_ascii_lowercase()]),
                GeneralName::IPAddress(bytes) => hosts.extend(parse_ip(bytes).map(|ip| ip.to_string())),
                _ => {}
            }
        }

        hosts.retain(|host| !LOCAL_HOSTS.contains(&host.as_str()));
        Some(Self { path, identity: identity?, hosts, issued_at })
    }
}

fn parse_ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}
