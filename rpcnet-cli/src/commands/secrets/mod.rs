//! The commands `rpcnet secrets init` and `rpcnet secrets issue`. Unlike `revoke`, they never replace a file.

mod hosts;
mod list_files;
mod revoke;

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, SystemTime},
};

use clap::{ArgAction, ArgGroup, ArgMatches, Command, arg, value_parser};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use rpcnet::transport::tls::{Pem, PemText, TlsError};
use serde_json::{Value, json};
use x509_parser::parse_x509_certificate;

use self::hosts::Hosts;
use crate::{
    connection::{read_file, value},
    output::{self, Table, Tone, plain},
};

const DAY: Duration = Duration::from_secs(86_400);

/// The validity of the authority, and the longest one of a certificate.
const AUTHORITY_DAYS: u32 = 3_650;

/// Certificates are valid from an hour ago, for hosts whose clock is behind.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);

/// The trust domain of `deploy/create-secrets`, whose folders have no file with it.
const DOMAIN_DEFAULT: &str = "prod";
const DOMAIN_FILE: &str = "trust-domain";

/// The files of which each member of the cluster gets a copy, besides `ca.crt`.
const MEMBER_FILES: [&str; 2] = ["gossip.keys", "monitoring.token"];

/// The kinds of folders.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Worker,
    /// A member of the cluster that serves no calls.
    Client,
    /// A process without ports. Its identity is that of a client, so that the same access rules apply.
    Caller,
}

/// Each role with the name of its flag, and of its folder from `init`.
const ROLES: [(Role, &str); 3] =
    [(Role::Worker, "worker"), (Role::Client, "client"), (Role::Caller, "caller")];

pub(super) fn command() -> Command {
    let common = [
        arg!([FOLDER] "The folder of the authority").default_value("secrets"),
        arg!(--days <DAYS> "The validity of certificates")
            .value_parser(value_parser!(u32).range(1..=AUTHORITY_DAYS.into()))
            .default_value("90"),
        arg!(--json "Prints JSON for scripts"),
    ];
    let dns = arg!(--dns <NAME>).action(ArgAction::Append);
    let init = Command::new("init")
        .about("Creates a certificate authority, a gossip key, and the folders `worker`, `client` and `caller` with a security file each")
        .args(common.clone())
        .arg(dns.clone().help("A further host name or IP address of the worker, for HTTPS clients"))
        .arg(arg!(--domain <NAME> "The trust domain in spiffe://DOMAIN/workers/…").value_parser(parse_name).default_value(DOMAIN_DEFAULT));
    let issue = Command::new("issue")
        .about("Creates the folder of a further worker, client or caller, with its certificate and security file")
        .args(common)
        .arg(dns.help("A further host name or IP address, for HTTPS clients [default: those of the last certificate in FOLDER]"))
        .arg(
            arg!(--worker <NAME> "Issues spiffe://DOMAIN/workers/NAME, which can serve and make calls")
                .value_parser(parse_name),
        )
        .arg(
            arg!(--client <NAME> "Issues spiffe://DOMAIN/clients/NAME, which can make calls and join the cluster")
                .value_parser(parse_name),
        )
        .arg(
            arg!(--caller <NAME> "Issues spiffe://DOMAIN/clients/NAME without the gossip key, so that it can only make calls")
                .value_parser(parse_name)
                .conflicts_with("dns"),
        )
        .group(ArgGroup::new("role").args(ROLES.map(|(_, flag)| flag)).required(true))
        .arg(
            arg!(--out <FOLDER> "The new folder, for example to renew a certificate [default: FOLDER/NAME]"),
        );

    Command::new("secrets")
        .about("Creates certificates, gossip keys and security files, and revokes certificates")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([init, issue, revoke::command()])
}

/// A name is part of a path, a URI and a TOML file, so it must need no escaping in any of them.
fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.len() <= 64
        && name.chars().all(is_allowed);

    is_valid
        .then(|| name.to_owned())
        .ok_or("use up to 64 letters, digits, `-`, `_` and `.`, and start with a letter or digit")
}

pub(super) fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let (command, arguments) = arguments.subcommand().expect("clap requires a command");
    let folder = Path::new(value(arguments, "FOLDER").expect("it has a default"));
    if command == "revoke" {
        return revoke::run(&Authority::load(folder)?, arguments);
    }

    let given = arguments.get_many::<String>("dns").into_iter().flatten();
    let given = given.map(|host| hosts::parse(host)).collect::<Result<Hosts, _>>()?;
    let expires_at = SystemTime::now() + DAY * *arguments.get_one::<u32>("days").expect("it has a default");

    let issued = if command == "init" {
        create_authority(folder, value(arguments, "domain").expect("it has a default"))?;
        let authority = Authority::load(folder)?;
        let issue = |(role, name): (Role, &str)| {
            let hosts = if role == Role::Worker { given.clone() } else { Hosts::new() };
            authority.issue(role, name, &folder.join(name), hosts, expires_at)
        };
        ROLES.into_iter().map(issue).collect::<Result<_, _>>()?
    } else {
        let role = ROLES.into_iter().find(|(_, flag)| arguments.contains_id(flag));
        let (role, flag) = role.expect("clap requires one of them");
        let name = value(arguments, flag).expect("the flag has a value");
        let out = value(arguments, "out").map_or_else(|| folder.join(name), PathBuf::from);
        vec![Authority::load(folder)?.issue(role, name, &out, given, expires_at)?]
    };

    print_issued(&issued, expires_at, arguments.get_flag("json"));
    if command == "init" {
        output::note(format_args!(
            "give each process only its own folder; {} can issue any identity",
            folder.join("ca.key").display()
        ));
    }
    Ok(ExitCode::SUCCESS)
}

fn create_authority(folder: &Path, domain: &str) -> rpcnet::Result<()> {
    let mut params = certificate_params(
        &format!("RpcNet authority {}", &random_hex()?[..8]),
        SystemTime::now() + DAY * AUTHORITY_DAYS,
    );
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate()?;

    let files = [
        ("ca.key", key.serialize_pem()),
        ("ca.crt", params.self_signed(&key)?.pem()),
        ("gossip.keys", random_hex()? + "\n"),
        ("monitoring.token", random_hex()? + "\n"),
        (DOMAIN_FILE, format!("{domain}\n")),
        (".gitignore", "*\n".to_owned()),
    ];
    Ok(create_folder(folder, files)?)
}

struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    /// The first certificate of `ca.crt`, in DER.
    root: Vec<u8>,
    domain: String,
}

struct Issued {
    identity: String,
    security_file: PathBuf,
    /// `None` if the certificate is not valid for a server.
    hosts: Option<Hosts>,
}

impl Authority {
    fn load(folder: &Path) -> rpcnet::Result<Self> {
        let shown = folder.display();
        if !folder.join("ca.key").exists() {
            return Err(format!(
                "{shown} has no ca.key; create an authority with `rpcnet secrets init {shown}`"
            )
            .into());
        }
        let read = |name: &str| read_file(&folder.join(name).to_string_lossy());

        let key = KeyPair::try_from(&read_pem(&folder.join("ca.key"))?.private_key()?)
            .map_err(|error| format!("{shown}/ca.key is not a key in PKCS #8: {error}"))?;
        let roots = read_pem(&folder.join("ca.crt"))?;
        let root = match roots.roots() {
            Ok(mut roots) => roots.swap_remove(0).to_vec(),
            Err(error) => {
                let Some(root) = intact_certificates(&roots).next() else { return Err(error.into()) };
                output::note(format_args!(
                    "no process can load a copy of {shown}/ca.crt, so repair it: {error}"
                ));
                root
            }
        };
        if !has_public_key(&root, key.public_key_raw()) {
            return Err(
                format!("{shown}/ca.key does not match the first certificate in {shown}/ca.crt").into()
            );
        }
        let issuer = Issuer::from_ca_cert_der(&root.as_slice().into(), key)
            .map_err(|error| format!("invalid {shown}/ca.crt: {error}"))?;

        let domain =
            if folder.join(DOMAIN_FILE).exists() { read(DOMAIN_FILE)? } else { DOMAIN_DEFAULT.to_owned() };
        let domain =
            parse_name(domain.trim()).map_err(|advice| format!("invalid {shown}/{DOMAIN_FILE}: {advice}"))?;

        Ok(Self { folder: folder.to_owned(), issuer, root, domain })
    }

    fn issue(
        &self,
        role: Role,
        name: &str,
        folder: &Path,
        given: Hosts,
        expires_at: SystemTime,
    ) -> rpcnet::Result<Issued> {
        let group = if role == Role::Worker { "workers" } else { "clients" };
        let identity = format!("spiffe://{}/{group}/{name}", self.domain);
        let is_member = role != Role::Caller;

        let mut params = certificate_params(name, expires_at);
        params.subject_alt_names = vec![SanType::URI(identity.as_str().try_into()?)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

        // A client needs these for its HTTP port. The setting `servers` keeps it from acting as a worker.
        let hosts = is_member.then(|| hosts::select(&self.folder, &identity, given));
        if let Some(hosts) = &hosts {
            params.subject_alt_names.extend(hosts::to_names(hosts)?);
            params.extended_key_usages.insert(0, ExtendedKeyUsagePurpose::ServerAuth);
        }

        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;

        let mut files = vec![
            ("ca.crt", read_pem(&self.folder.join("ca.crt"))?.bytes().to_vec()),
            ("tls.key", key.serialize_pem().into_bytes()),
            ("tls.crt", params.signed_by(&key, &self.issuer)?.pem().into_bytes()),
            ("security.toml", security_file(&self.domain, is_member).into_bytes()),
        ];
        if is_member {
            for name in MEMBER_FILES {
                files.push((name, read_file(&self.folder.join(name).to_string_lossy())?.into_bytes()));
            }
        }

        create_folder(folder, files)?;
        Ok(Issued { identity, security_file: folder.join("security.toml"), hosts })
    }
}

/// Reads a file of certificates, keys or lists with the code of the processes.
fn read_pem(path: &Path) -> Result<PemText, TlsError> {
    Pem::from_file(path).read()
}

/// Returns the certificates in DER of a file whose other text is invalid.
fn intact_certificates(text: &PemText) -> impl Iterator<Item = Vec<u8>> {
    let text = String::from_utf8_lossy(text.bytes());
    let parse = |part: &str| {
        let part = &part[part.rfind("-----BEGIN CERTIFICATE-----")?..];
        Some(Pem::from_bytes(part).read().ok()?.certificates().ok()?[0].to_vec())
    };
    Vec::from_iter(text.split_inclusive("-----END CERTIFICATE-----").filter_map(parse)).into_iter()
}

/// Returns whether a certificate in DER is that of `key`. rcgen would sign with any key.
fn has_public_key(certificate: &[u8], key: &[u8]) -> bool {
    parse_x509_certificate(certificate)
        .is_ok_and(|(_, certificate)| *certificate.public_key().subject_public_key.data == *key)
}

fn certificate_params(name: &str, expires_at: SystemTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (SystemTime::now() - CLOCK_TOLERANCE).into();
    params.not_after = expires_at.into();
    params
}

fn security_file(domain: &str, has_gossip_key: bool) -> String {
    let gossip = if has_gossip_key { "\n[gossip]\nkeys = \"gossip.keys\"\n" } else { "" };
    format!(
        "[tls]\ncertificate = \"tls.crt\"\nkey = \"tls.key\"\nroots = \"ca.crt\"\nservers = [\"spiffe://{domain}/workers/*\"]\n{gossip}"
    )
}

fn random_hex() -> rpcnet::Result<String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes)?;
    Ok(data_encoding::HEXLOWER.encode(&bytes))
}

/// Writes files that only their owner can read into a new or empty folder.
fn create_folder(
    folder: &Path,
    files: impl IntoIterator<Item = (&'static str, impl AsRef<[u8]>)>,
) -> Result<(), String> {
    let failed = |path: &Path, error: io::Error| format!("cannot create {}: {error}", path.display());

    let mut folders = fs::DirBuilder::new();
    let mut options = fs::File::options();
    #[cfg(unix)]
    {
        std::os::unix::fs::DirBuilderExt::mode(&mut folders, 0o700);
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    }

    folders.recursive(true).create(folder).map_err(|error| failed(folder, error))?;
    if folder.read_dir().map_err(|error| failed(folder, error))?.next().is_some() {
        return Err(format!(
            "{} is not empty, and secrets are never overwritten; choose another folder",
            folder.display()
        ));
    }

    for (name, content) in files {
        let path = folder.join(name);
        let file = options.write(true).create_new(true).open(&path);
        file.and_then(|mut file| file.write_all(content.as_ref())).map_err(|error| failed(&path, error))?;
    }
    Ok(())
}

fn print_issued(issued: &[Issued], expires_at: SystemTime, is_json: bool) {
    let expires_at = humantime::format_rfc3339_seconds(expires_at).to_string();

    if is_json {
        let entry = |Issued { identity, security_file, hosts }: &Issued| json!({ "identity": identity, "security_file": security_file.to_string_lossy(), "expires_at": expires_at, "names": hosts.clone().unwrap_or_default() });
        return output::json::print(&json!({ "issued": Value::from_iter(issued.iter().map(entry)) }));
    }

    let mut table = Table::new(&["IDENTITY", "SECURITY FILE", "EXPIRES", "NAMES"]);
    for Issued { identity, security_file, hosts } in issued {
        let names =
            hosts.iter().flat_map(|hosts| ["localhost"].into_iter().chain(hosts.iter().map(String::as_str)));
        let names = Vec::from_iter(names).join(",");
        table.add([
            Tone::Strong.text(identity),
            plain(security_file.display()),
            plain(&expires_at),
            plain(names),
        ]);
    }
    table.print("");
}
