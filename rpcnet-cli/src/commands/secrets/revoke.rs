//! The command `rpcnet secrets revoke`. The list follows the roots in `ca.crt`, which each process already has and reloads.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::{SystemTime, UNIX_EPOCH},
};

use clap::{ArgMatches, Command, arg};
use rcgen::{CertificateRevocationListParams, Issuer, KeyIdMethod, KeyUsagePurpose, RevokedCertParams};
use serde_json::json;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_crl,
    pem::{Pem, parse_x509_pem},
};

use super::{AUTHORITY_DAYS, Authority, CLOCK_TOLERANCE, DAY, certificate_params};
use crate::{
    connection::{read_file, value},
    output::{self, Table, Tone, plain},
};

const LIST_BEGIN: &str = "-----BEGIN X509 CRL-----";
const LIST_END: &str = "-----END X509 CRL-----";

/// The time of each revocation, by the serial number.
type Revoked = BTreeMap<Vec<u8>, SystemTime>;

pub(super) fn command() -> Command {
    Command::new("revoke")
        .about("Revokes a certificate: updates the list in FOLDER/ca.crt and in FOLDER/*/ca.crt")
        .arg(arg!(<CERTIFICATE> "The file of the certificate, or a folder with its tls.crt"))
        .arg(arg!([FOLDER] "The folder of the authority").default_value("secrets"))
        .arg(arg!(--json "Prints JSON for scripts"))
}

pub(super) fn run(authority: &Authority, arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let given = Path::new(value(arguments, "CERTIFICATE").expect("clap requires it"));
    let path = if given.is_dir() { given.join("tls.crt") } else { given.to_owned() };
    let (root_pem, pem) = (first_certificate(&authority.folder.join("ca.crt"))?, first_certificate(&path)?);
    let (root, certificate) = (root_pem.parse_x509()?, pem.parse_x509()?);

    if pem.contents == root_pem.contents {
        return Err(
            format!("{} is the authority itself; pass the tls.crt of a process", path.display()).into()
        );
    }
    if certificate.verify_signature(Some(root.public_key())).is_err() {
        let (path, folder) = (path.display(), authority.folder.display());
        return Err(format!(
            "the authority in {folder} has not issued {path}; pass the folder of its authority as FOLDER"
        )
        .into());
    }

    // Two commands at once would each drop the entry of the other.
    let lock_path = authority.folder.join(".lock");
    let lock = File::create(&lock_path).and_then(|lock| lock.lock().map(|()| lock));
    let _lock = lock.map_err(|error| format!("cannot lock {}: {error}", lock_path.display()))?;

    let mut revoked = Revoked::from([(certificate.raw_serial().to_vec(), SystemTime::now())]);
    let mut files = files_with_root(&authority.folder, &root_pem)?;
    for text in files.values_mut() {
        *text = take_lists(text, &root, &mut revoked);
    }

    let list = sign_list(authority, &root, revoked)?;
    for (path, roots) in &files {
        replace_file(path, &format!("{}\n{list}", roots.trim_end())).map_err(|error| {
            format!("cannot write {}: {error}; correct this, and repeat the command", path.display())
        })?;
    }

    print_revoked(&certificate, &Vec::from_iter(files.into_keys()), arguments.get_flag("json"));
    output::note(
        "give all processes their new ca.crt; they reject the certificate within 30 s, without a restart",
    );
    output::note(
        "this stops each replica that has the certificate; other ones of its identity, as from before a renewal, stay valid",
    );
    if path.with_file_name("gossip.keys").exists() {
        output::note(
            "this folder also has the gossip key and the monitoring token; replace them if it was stolen",
        );
    }
    Ok(ExitCode::SUCCESS)
}

fn certificates(text: &str) -> impl Iterator<Item = Pem> {
    let starts = text.match_indices("-----BEGIN CERTIFICATE-----");
    starts.filter_map(|(start, _)| Some(parse_x509_pem(&text.as_bytes()[start..]).ok()?.1))
}

fn first_certificate(path: &Path) -> Result<Pem, String> {
    let first = certificates(&read_file(&path.to_string_lossy())?).next();
    let valid = first.filter(|pem| pem.parse_x509().is_ok());
    valid.ok_or_else(|| {
        format!("{} has no certificate in PEM format; pass the tls.crt of a process", path.display())
    })
}

/// Reads the `ca.crt` of the authority, and those of its folders that trust it.
fn files_with_root(folder: &Path, root: &Pem) -> Result<BTreeMap<PathBuf, String>, String> {
    let entries = folder.read_dir().map_err(|error| format!("cannot read {}: {error}", folder.display()))?;
    let folders =
        entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).chain([folder.to_owned()]);

    // An unreadable folder must cause an error, because its process would keep accepting the certificate.
    let mut files = BTreeMap::new();
    for path in folders.map(|folder| folder.join("ca.crt")).filter(|path| path.try_exists().unwrap_or(true)) {
        let text = read_file(&path.to_string_lossy())?;
        if certificates(&text).any(|pem| pem.contents == root.contents) {
            files.insert(path, text);
        }
    }
    Ok(files)
}

/// Moves the entries of the lists that `root` has signed to `revoked`, and returns the remaining text.
fn take_lists(text: &str, root: &X509Certificate<'_>, revoked: &mut Revoked) -> String {
    let mut take_list = |part: &str| {
        let start = part.rfind(LIST_BEGIN)?;
        let (_, pem) = parse_x509_pem(&part.as_bytes()[start..]).ok()?;
        let (_, list) = parse_x509_crl(&pem.contents).ok()?;
        list.verify_signature(root.public_key()).ok()?;

        for entry in list.iter_revoked_certificates() {
            revoked.insert(entry.raw_serial().to_vec(), entry.revocation_date.to_datetime().into());
        }
        Some(start)
    };

    text.split_inclusive(LIST_END).map(|part| &part[..take_list(part).unwrap_or(part.len())]).collect()
}

fn sign_list(authority: &Authority, root: &X509Certificate<'_>, revoked: Revoked) -> rpcnet::Result<String> {
    let key_id = root.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(KeyIdMethod::PreSpecified(id.0.to_vec())),
        _ => None,
    });
    let entry = |(serial, time): (Vec<u8>, SystemTime)| RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: time.into(),
        reason_code: None,
        invalidity_date: None,
    };

    let now = SystemTime::now();
    let params = CertificateRevocationListParams {
        this_update: (now - CLOCK_TOLERANCE).into(),
        // Nothing renews the list, and a proxy can reject all clients after its end.
        next_update: (now + DAY * AUTHORITY_DAYS).into(),
        crl_number: u64::try_from(now.duration_since(UNIX_EPOCH)?.as_millis())?.into(),
        issuing_distribution_point: None,
        revoked_certs: revoked.into_iter().map(entry).collect(),
        key_identifier_method: key_id.unwrap_or(KeyIdMethod::Sha256),
    };

    let usages = authority.issuer.key_usages();
    if usages.is_empty() || usages.contains(&KeyUsagePurpose::CrlSign) {
        return Ok(params.signed_by(&authority.issuer)?.pem()?);
    }

    // The authorities of release 0.2.3 lack `cRLSign`. rustls does not read the usages of a root, but rcgen needs an issuer without them.
    let name = root.subject().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default();
    let list = params.signed_by(&Issuer::new(certificate_params(name, now), authority.issuer.key()))?;
    if parse_x509_crl(list.der())?.1.issuer().as_raw() != root.subject().as_raw() {
        return Err("ca.crt lacks the key usage `cRLSign`; create it again with this usage, and with the same key and name".into());
    }

    output::note(
        "this authority lacks the key usage `cRLSign`: RpcNet accepts its list, but OpenSSL and proxies may not",
    );
    Ok(list.pem()?)
}

/// Replaces a file in one step, because a process can read it at any time. Keeps its owner, its permissions and the links to it.
fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let (metadata, temporary) =
        (path.metadata()?, path.with_added_extension(uuid::Uuid::new_v4().to_string()));

    let replace = || {
        let mut file = File::create_new(&temporary)?;
        file.set_permissions(metadata.permissions())?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};
            fchown(&file, Some(metadata.uid()), Some(metadata.gid()))?;
        }

        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn print_revoked(certificate: &X509Certificate<'_>, files: &[PathBuf], is_json: bool) {
    let names = certificate.subject_alternative_name().ok().flatten();
    let uri = names.iter().flat_map(|names| &names.value.general_names).find_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    let identity = uri.unwrap_or_else(|| certificate.subject().to_string());
    let serial = data_encoding::HEXUPPER.encode(certificate.raw_serial());
    let files = Vec::from_iter(files.iter().map(|path| path.to_string_lossy()));

    if is_json {
        return output::json::print(&json!({ "identity": identity, "serial": serial, "files": files }));
    }

    let mut table = Table::new(&["REVOKED", "SERIAL", "CHANGED FILES"]);
    table.add([Tone::Strong.text(&identity), plain(serial), plain(files.join(" "))]);
    table.print("");
}
