//! `rpcnet secrets revoke`, and the lists of OpenSSL.

use std::{fs, path::Path};

use rpcnet::{Channel, Server};
use rpcnet_cluster::Security;

use crate::{secrets::secrets, test_cluster::TestCluster};

/// Returns whether a server with the files of `worker` rejects each of these folders as revoked.
async fn are_revoked<const N: usize>(folder: &Path, callers: [&str; N]) -> [bool; N] {
    let tls = |name: &str| Security::from_file(folder.join(name).join("security.toml")).unwrap().tls();
    let server = Server::builder().transport(tls("worker")).bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let mut revoked = [false; N];
    for (is_revoked, caller) in revoked.iter_mut().zip(callers) {
        let result = Channel::builder(address.clone()).transport(tls(caller)).connect().await;
        *is_revoked =
            result.inspect_err(|error| assert!(error.to_string().contains("revoked"), "{error}")).is_err();
    }
    revoked
}

#[tokio::test]
async fn one_list_collects_all_revocations_and_spares_a_renewed_certificate() {
    let cluster = TestCluster::new();
    let folder = cluster.secrets.path();

    secrets(folder, &["revoke", "caller", "."]).expect(0, &["clients/caller", "ca.crt"]);
    secrets(folder, &["issue", ".", "--caller", "caller", "--out", "renewed"]).expect(0, &[]);
    assert_eq!(are_revoked(folder, ["caller", "client", "renewed"]).await, [true, false, false]);

    secrets(folder, &["revoke", "client/tls.crt", "."]).expect(0, &["gossip key"]);
    let repeated = secrets(folder, &["revoke", "client", ".", "--json"]).json();
    assert_eq!(repeated["files"].as_array().unwrap().len(), 5);
    assert_eq!(are_revoked(folder, ["caller", "client", "renewed"]).await, [true, true, false]);
    assert_eq!(
        fs::read_to_string(folder.join("renewed/ca.crt")).unwrap().matches("BEGIN X509 CRL").count(),
        1
    );
}

#[test]
fn changes_nothing_for_a_wrong_file_and_keeps_the_text_of_a_second_authority() {
    let folder = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| secrets(folder.path(), arguments);
    let read = |name: &str| fs::read_to_string(folder.path().join(name)).unwrap();
    run(&["init"]).expect(0, &[]);
    run(&["init", "other"]).expect(0, &[]);

    run(&["revoke", "other/caller"]).expect(2, &["has not issued"]);
    run(&["revoke", "secrets/ca.crt"]).expect(2, &["the authority itself"]);
    run(&["revoke", "secrets/caller/tls.key"]).expect(2, &["has no certificate"]);
    run(&["revoke", "missing.crt"]).expect(2, &["missing.crt"]);
    run(&["revoke", "secrets/missing"]).expect(2, &["secrets/<hidden", "needs a path"]);
    assert!(!read("secrets/ca.crt").contains("X509 CRL"));

    run(&["revoke", "other/caller", "other"]).expect(0, &[]);
    fs::write(folder.path().join("secrets/worker/ca.crt"), read("other/ca.crt") + &read("secrets/ca.crt"))
        .unwrap();
    run(&["revoke", "secrets/caller"]).expect(0, &[]);
    assert_eq!(read("secrets/worker/ca.crt"), read("other/ca.crt") + &read("secrets/ca.crt"));
}

fn edit(path: impl AsRef<Path>, change: impl FnOnce(String) -> String) {
    fs::write(&path, change(fs::read_to_string(&path).unwrap())).unwrap();
}

#[tokio::test]
async fn reads_indented_files_as_workers_do() {
    let cluster = TestCluster::new();
    let folder = cluster.secrets.path();
    let indent =
        |name| edit(folder.join(name), |text| text.lines().map(|line| format!("    {line}\n")).collect());

    indent("worker/ca.crt");
    secrets(folder, &["revoke", "caller", "."]).expect(0, &["worker/ca.crt"]);
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, false]);

    for name in ["ca.crt", "ca.key", "worker/ca.crt", "client/ca.crt", "caller/ca.crt", "client/tls.crt"] {
        indent(name);
    }
    secrets(folder, &["revoke", "client", "."]).expect(0, &[]);
    secrets(folder, &["issue", ".", "--caller", "new"]).expect(0, &[]);
    assert_eq!(are_revoked(folder, ["caller", "client", "new"]).await, [true, true, false]);
    assert_eq!(
        fs::read_to_string(folder.join("worker/ca.crt")).unwrap().matches("BEGIN X509 CRL").count(),
        1
    );
}

#[tokio::test]
async fn writes_to_the_files_that_a_security_file_names() {
    let cluster = TestCluster::new();
    let folder = cluster.secrets.path();
    let roots = fs::read(folder.join("worker/ca.crt")).unwrap();
    edit(cluster.security_file("worker"), |text| {
        text.replace("servers", "revocation_lists = ['revoked.crl']\nservers")
    });
    edit(cluster.security_file("client"), |text| text.replace("ca.crt", "roots.pem"));
    fs::rename(folder.join("client/ca.crt"), folder.join("client/roots.pem")).unwrap();

    secrets(folder, &["revoke", "caller", "."]).expect(0, &["worker/revoked.crl", "client/roots.pem"]);
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, false]);
    assert_eq!(fs::read(folder.join("worker/ca.crt")).unwrap(), roots);

    // With cert-manager, only the pods have the roots, and the authority has no gossip key.
    fs::remove_file(folder.join("worker/ca.crt")).unwrap();
    fs::remove_file(folder.join("gossip.keys")).unwrap();
    secrets(folder, &["revoke", "client", "."]).expect(0, &["worker/revoked.crl"]);
    fs::write(folder.join("worker/ca.crt"), roots).unwrap();
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, true]);
}

#[tokio::test]
async fn updates_the_file_that_has_its_list_and_keeps_der() {
    let (cluster, other) = (TestCluster::new(), TestCluster::new());
    let folder = cluster.secrets.path();
    let [own, foreign] = [&cluster, &other].map(|cluster| {
        secrets(cluster.secrets.path(), &["revoke", "caller", "."]).expect(0, &[]);
        let text = fs::read(cluster.secrets.path().join("ca.crt")).unwrap();
        x509_parser::pem::Pem::iter_from_buffer(&text).last().unwrap().unwrap().contents
    });
    let lists = "revocation_lists = ['foreign.der', 'own.der']\nservers";
    edit(cluster.security_file("worker"), |text| text.replace("servers", lists));
    fs::write(folder.join("worker/foreign.der"), &foreign).unwrap();
    fs::write(folder.join("worker/own.der"), &own).unwrap();
    let mixed = [fs::read(folder.join("client/ca.crt")).unwrap(), foreign.clone()].concat();
    fs::write(folder.join("client/ca.crt"), mixed).unwrap();

    secrets(folder, &["revoke", "client", "."]).expect(0, &["worker/own.der"]);
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, true]);

    let read = |name| fs::read(folder.join(name)).unwrap();
    assert_eq!(
        x509_parser::parse_x509_crl(&read("worker/own.der")).unwrap().1.iter_revoked_certificates().count(),
        2
    );
    assert_eq!(read("worker/foreign.der"), foreign);
    assert!(read("client/ca.crt").windows(foreign.len()).any(|part| part == foreign));
}

#[tokio::test]
async fn names_each_file_that_it_skips_and_fails_for_an_invalid_one() {
    let (cluster, other) = (TestCluster::new(), TestCluster::new());
    let folder = cluster.secrets.path();
    fs::rename(other.secrets.path().join("worker"), folder.join("foreign")).unwrap();
    fs::create_dir_all(folder.join("nested/worker")).unwrap();
    let unreadable = "-----BEGIN X509 CRL-----\nAQID\n-----END X509 CRL-----\n";
    edit(folder.join("worker/ca.crt"), |text| text + unreadable);

    // That worker would not start again.
    secrets(folder, &["revoke", "caller", "."]).expect(2, &["foreign/ca.crt", "nested", "unreadable"]);
    edit(folder.join("worker/ca.crt"), |text| text.replace(unreadable.trim_end(), ""));

    fs::write(folder.join("foreign/ca.crt"), "").unwrap();
    secrets(folder, &["revoke", "client", "."]).expect(0, &["foreign/ca.crt"]);
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, true]);

    // A running process of this folder still has its previous roots.
    fs::write(folder.join("client/ca.crt"), "").unwrap();
    secrets(folder, &["revoke", "caller", "."]).expect(2, &["client/ca.crt"]);
}

#[test]
fn keeps_the_bytes_that_are_not_utf_8() {
    let cluster = TestCluster::new();
    let (path, comment) = (cluster.secrets.path().join("worker/ca.crt"), b"# Z\xfcrich\n");
    fs::write(&path, [comment, &fs::read(&path).unwrap()[..]].concat()).unwrap();

    secrets(cluster.secrets.path(), &["revoke", "caller", "."]).expect(0, &[]);
    assert!(fs::read(&path).unwrap().starts_with(comment));
}

#[test]
fn an_invalid_security_file_is_an_error_only_if_its_folder_gets_no_list() {
    let cluster = TestCluster::new();
    let folder = cluster.secrets.path();
    fs::create_dir(folder.join("notes")).unwrap();
    for name in ["notes/security.toml", "worker/security.toml"] {
        fs::write(folder.join(name), "[tls").unwrap();
    }

    secrets(folder, &["revoke", "caller", "."]).expect(0, &["notes/security.toml", "worker/security.toml"]);
    assert!(fs::read_to_string(folder.join("worker/ca.crt")).unwrap().contains("X509 CRL"));

    fs::rename(folder.join("worker/ca.crt"), folder.join("worker/roots.pem")).unwrap();
    secrets(folder, &["revoke", "client", "."]).expect(2, &["worker/security.toml"]);
}

#[tokio::test]
async fn a_truncated_list_is_an_error_only_in_the_roots_of_a_process() {
    let cluster = TestCluster::new();
    let folder = cluster.secrets.path();
    let truncate = |name| edit(folder.join(name), |text| text + "-----BEGIN X509 CRL-----\nAQ!");

    truncate("ca.crt");
    secrets(folder, &["revoke", "caller", "."]).expect(0, &["no process can load"]);
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, false]);

    truncate("worker/ca.crt");
    secrets(folder, &["revoke", "client", "."]).expect(2, &["may lack the list", "worker/ca.crt"]);
    secrets(folder, &["issue", ".", "--caller", "new"]).expect(0, &["no process can load"]);
}

#[tokio::test]
async fn a_damaged_list_file_is_an_error_and_keeps_the_earlier_entries() {
    let cluster = TestCluster::new();
    let (folder, damage) = (cluster.secrets.path(), "-----BEGIN X509 CRL-----\nAQ!\n");
    edit(cluster.security_file("worker"), |text| {
        text.replace("servers", "revocation_lists = ['revoked.crl']\nservers")
    });
    secrets(folder, &["revoke", "caller", "."]).expect(0, &[]);

    edit(folder.join("worker/revoked.crl"), |text| format!("{damage}{text}"));
    secrets(folder, &["revoke", "client", "."]).expect(2, &["may lack the list", "worker/revoked.crl"]);

    edit(folder.join("worker/revoked.crl"), |text| text.replace(damage, ""));
    assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, true]);
}

#[test]
fn prefers_a_file_without_lists_to_that_of_another_authority() {
    let other = TestCluster::new();
    secrets(other.secrets.path(), &["revoke", "caller", "."]).expect(0, &[]);
    let text = fs::read(other.secrets.path().join("ca.crt")).unwrap();
    let foreign = x509_parser::pem::Pem::iter_from_buffer(&text).last().unwrap().unwrap().contents;

    for content in [Some("# none\n"), None] {
        let cluster = TestCluster::new();
        let folder = cluster.secrets.path();
        let lists = "revocation_lists = ['corp.der', 'own.crl']\nservers";
        edit(cluster.security_file("worker"), |text| text.replace("servers", lists));
        fs::write(folder.join("worker/corp.der"), &foreign).unwrap();
        if let Some(content) = content {
            fs::write(folder.join("worker/own.crl"), content).unwrap();
        }

        secrets(folder, &["revoke", "caller", "."]).expect(0, &["worker/own.crl"]);
        assert_eq!(fs::read(folder.join("worker/corp.der")).unwrap(), foreign);
    }
}

#[test]
fn why_shows_an_outdated_list_and_a_revoked_worker() {
    let mut cluster = TestCluster::new();
    let folder = cluster.secrets.path().to_owned();
    for (role, name) in [("--worker", "second"), ("--caller", "lost")] {
        secrets(&folder, &["issue", ".", role, name]).expect(0, &[]);
    }
    secrets(&folder, &["revoke", "caller", "."]).expect(0, &[]);
    let older = fs::read(folder.join("worker/ca.crt")).unwrap();
    secrets(&folder, &["revoke", "lost", "."]).expect(0, &[]);

    let second = cluster.security_file("second");
    let _first = cluster.start("first", "app");
    let _second = cluster.start_with("second", "app", |command| command.env("RPCNET_SECURITY", second));
    secrets(&folder, &["revoke", "second", "."]).expect(0, &[]);
    fs::write(folder.join("worker/ca.crt"), older).unwrap();

    cluster.wait_for(&["why", "first"], &["revocations that its files no longer have"]);
    cluster.wait_for(&["why", "second"], &["not ready: its certificate is revoked"]);
}

#[cfg(unix)]
mod openssl {
    use super::*;
    use crate::test_cluster::Output;

    fn shell(folder: &Path, script: &str) -> Output {
        Output::of(std::process::Command::new("bash").args(["-ec", script]).current_dir(folder))
    }

    #[tokio::test]
    #[ignore = "needs OpenSSL"]
    async fn both_programs_read_the_lists_of_the_other() {
        let cluster = TestCluster::new();
        let folder = cluster.secrets.path();
        let revoke = r"
            printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n' >ca.cnf
            touch index; echo 01 >number
            ca='openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key'
            $ca -revoke caller/tls.crt -crl_reason keyCompromise
            $ca -gencrl -crlsec 1 >>worker/ca.crt";
        shell(folder, revoke).expect(0, &[]);
        assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, false]);

        secrets(folder, &["revoke", "client", "."]).expect(0, &[]);
        let verify =
            |name| shell(folder, &format!("openssl verify -crl_check -CAfile ca.crt {name}/tls.crt"));
        verify("worker").expect(0, &["OK"]);
        verify("caller").expect(2, &["revoked"]);
        verify("client").expect(2, &["revoked"]);
    }

    #[tokio::test]
    #[ignore = "needs OpenSSL"]
    async fn lists_of_version_1_delta_lists_and_der_apply_and_are_merged() {
        let settings = [
            "",
            r"crlnumber=number\ndefault_md=sha1",
            r"crlnumber=number\ncrl_extensions=delta\n[delta]\n2.5.29.27=critical,ASN1:INTEGER:1",
        ];

        for settings in settings {
            let cluster = TestCluster::new();
            let folder = cluster.secrets.path();
            let revoke = format!(
                r"printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n{settings}\n' >ca.cnf
                touch index; echo 02 >number
                ca='openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key'
                $ca -revoke caller/tls.crt
                $ca -gencrl -crldays 1 | openssl crl -outform DER >>worker/ca.crt"
            );
            shell(folder, &revoke).expect(0, &[]);
            assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, false], "{settings}");

            secrets(folder, &["revoke", "client", "."]).expect(0, &[]);
            assert_eq!(are_revoked(folder, ["caller", "client"]).await, [true, true], "{settings}");
        }
    }

    #[tokio::test]
    #[ignore = "needs OpenSSL"]
    async fn an_authority_without_the_usage_for_lists_can_revoke() {
        let folder = tempfile::tempdir().unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/create-secrets");
        shell(folder.path(), &format!("bash <(sed s/,cRLSign// '{script}') secrets")).expect(0, &[]);

        secrets(folder.path(), &["revoke", "secrets/client"]).expect(0, &["lacks the key usage `cRLSign`"]);
        assert_eq!(are_revoked(&folder.path().join("secrets"), ["client", "worker"]).await, [true, false]);
    }
}
