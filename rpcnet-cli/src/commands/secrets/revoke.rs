//! The command `rpcnet secrets revoke`. It signs one list with all revocations of the authority, for each of its folders.

use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{SystemTime, UNIX_EPOCH},
};

use clap::{ArgMatches, Command, arg};
use rcgen::{
    CertificateRevocationList, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyUsagePurpose,
    RevokedCertParams,
};
use rpcnet::transport::tls::TlsError;
use serde_json::json;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate, parse_x509_crl,
};

use super::{
    AUTHORITY_DAYS, Authority, CLOCK_TOLERANCE, DAY, certificate_params, list_files::ListFiles, read_pem,
};
use crate::{
    connection::value,
    output::{self, Table, Tone, plain},
};

/// The time of each revocation, by the serial number.
pub(super) type Revoked = BTreeMap<Vec<u8>, SystemTime>;

pub(super) fn command() -> Command {
    Command::new("revoke")
        .about("Revokes a certificate: updates the list in FOLDER/ca.crt, and in the files that FOLDER/*/security.toml names")
        .arg(arg!(<CERTIFICATE> "The file of the certificate, or a folder with its tls.crt"))
        .arg(arg!([FOLDER] "The folder of the authority").default_value("secrets"))
        .arg(arg!(--json "Prints JSON for scripts"))
}

pub(super) fn run(authority: &Authority, arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let given = Path::new(value(arguments, "CERTIFICATE").expect("clap requires it"));
    let path = if given.is_dir() { given.join("tls.crt") } else { given.to_owned() };
    let encoded = first_certificate(&path)?;
    let (_, root) = parse_x509_certificate(&authority.root)?;
    let (_, certificate) = parse_x509_certificate(&encoded)
        .map_err(|error| format!("{} has an invalid certificate: {error}", path.display()))?;

    if encoded == authority.root {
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

    let mut files = ListFiles::find(authority)?;
    files.revoked.entry(certificate.raw_serial().to_vec()).or_insert_with(SystemTime::now);
    let list = sign_list(authority, &root, files.revoked.clone())?;
    let changed = files.write(&list)?;

    print_revoked(&certificate, &changed, &files.skipped, arguments.get_flag("json"));
    files.skipped.iter().for_each(output::note);
    output::note(
        "give all processes their changed file; they reject the certificate within 30 s, without a restart",
    );
    output::note(
        "this stops each replica that has the certificate; other ones of its identity, as from before a renewal, stay valid",
    );
    if path.with_file_name("gossip.keys").exists() {
        output::note(
            "this folder also has the gossip key and the monitoring token; replace them if it was stolen",
        );
    }

    if !files.invalid.is_empty() {
        let causes = files.invalid.join("; ");
        return Err(format!(
            "some folders may lack the list: {causes}; correct this, and repeat the command"
        )
        .into());
    }
    Ok(ExitCode::SUCCESS)
}

fn first_certificate(path: &Path) -> rpcnet::Result<Vec<u8>> {
    match read_pem(path)?.certificates() {
        Ok(chain) => Ok(chain[0].to_vec()),
        Err(TlsError::NoPemItems { .. }) => {
            Err(format!("{} has no certificate in PEM format; pass the tls.crt of a process", path.display())
                .into())
        }
        Err(error) => Err(error.into()),
    }
}

fn sign_list(
    authority: &Authority,
    root: &X509Certificate<'_>,
    revoked: Revoked,
) -> rpcnet::Result<CertificateRevocationList> {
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
        return Ok(params.signed_by(&authority.issuer)?);
    }

    // The authorities of release 0.2.3 lack `cRLSign`. A process does not read the usages of a root, but rcgen needs an issuer without them.
    let name = root.subject().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default();
    let list = params.signed_by(&Issuer::new(certificate_params(name, now), authority.issuer.key()))?;
    if parse_x509_crl(list.der())?.1.issuer().as_raw() != root.subject().as_raw() {
        return Err("ca.crt lacks the key usage `cRLSign`; create it again with this usage, and with the same key and name".into());
    }

    output::note(
        "this authority lacks the key usage `cRLSign`: RpcNet accepts its list, but OpenSSL and proxies may not",
    );
    Ok(list)
}

fn print_revoked(certificate: &X509Certificate<'_>, files: &[PathBuf], skipped: &[String], is_json: bool) {
    let names = certificate.subject_alternative_name().ok().flatten();
    let uri = names.iter().flat_map(|names| &names.value.general_names).find_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    });
    let identity = uri.unwrap_or_else(|| certificate.subject().to_string());
    let serial = data_encoding::HEXUPPER.encode(certificate.raw_serial());
    let files = Vec::from_iter(files.iter().map(|path| path.to_string_lossy()));

    if is_json {
        return output::json::print(
            &json!({ "identity": identity, "serial": serial, "files": files, "skipped": skipped }),
        );
    }

    let mut table = Table::new(&["REVOKED", "SERIAL", "CHANGED FILES"]);
    table.add([Tone::Strong.text(&identity), plain(serial), plain(files.join(" "))]);
    table.print("");
}
