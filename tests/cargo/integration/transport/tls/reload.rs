//! Certificates and roots that change while calls run.

use std::{path::PathBuf, time::Duration};

#[cfg(unix)]
use rpcnet::transport::tls::TlsError;

use super::*;
use crate::connections::runtimes::stopped_runtime;
use crate::test_server::deployed_server;

/// A temporary directory for the certificates of one process.
pub(crate) struct CertificateDir(tempfile::TempDir);

impl CertificateDir {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn write_certificates(&self, own: &CertifiedKey, roots: &[&Pem]) {
        replace_file(&self.file("tls.crt"), &pem_bytes(&own.chain));
        replace_file(&self.file("tls.key"), &pem_bytes(&own.key));
        replace_file(&self.file("ca.crt"), &roots.iter().copied().flat_map(pem_bytes).collect::<Vec<_>>());
    }
}

fn tls_builder(fixture: &TlsTestNetwork, host: u8, folder: &CertificateDir) -> TlsBuilder {
    let file = |name| folder.file(name);
    fixture.tls_builder_with(host, None).certificate(file("tls.crt"), file("tls.key")).roots(file("ca.crt"))
}

#[tokio::test]
async fn rotates_the_certificate_authority_without_failed_calls() {
    let (fixture, next) = (TlsTestNetwork::new(), CertificateAuthority::new().unwrap());
    let (server_files, client_files) = (CertificateDir::new(), CertificateDir::new());
    let (old, new) = (fixture.authority.roots(), next.roots());
    let issue = |authority: &CertificateAuthority, name| authority.issue([name]).unwrap();
    server_files.write_certificates(&issue(&fixture.authority, SERVER_NAME), &[&old]);
    client_files.write_certificates(&issue(&fixture.authority, "spiffe://prod/x"), &[&old]);
    let server = tls_builder(&fixture, 1, &server_files).build().unwrap();
    let client = tls_builder(&fixture, 2, &client_files).build().unwrap();
    let bound = deployed_server().service(DoorServer::new(DoorHandler)).transport(server.clone());
    let bound = bound.bind("10.0.0.1:0").await.unwrap();
    let addr = bound.local_addr();
    let _serving = tokio::spawn(bound.serve());

    let open_client = Channel::builder(&addr).transport(client.clone()).connect().await.unwrap();
    let open_client = DoorClient::new(open_client);
    // Each step is safe by itself: trust both authorities, switch certificates, then trust only the new authority.
    let steps = [(false, vec![&old, &new]), (true, vec![&old, &new]), (true, vec![&new])];
    for (renewed, roots) in steps {
        for (tls, files, name) in
            [(&server, &server_files, SERVER_NAME), (&client, &client_files, "spiffe://prod/x")]
        {
            files.write_certificates(&issue(if renewed { &next } else { &fixture.authority }, name), &roots);
            assert!(tls.reload().unwrap(), "changed files were not reloaded");
            assert!(!tls.reload().unwrap(), "unchanged files were reloaded");
            let new_channel = Channel::builder(&addr).transport(client.clone()).connect().await.unwrap();
            assert_eq!(DoorClient::new(new_channel).knock().await.unwrap(), "spiffe://prod/x");
            assert_eq!(open_client.knock().await.unwrap(), "spiffe://prod/x", "an open connection failed");
        }
    }
    assert_eq!(server.status().borrow().reloads, 3);
    let error = connect_error(addr, fixture.tls_builder(3, &["spiffe://prod/x"]).roots(new)).await;
    assert!(
        error.contains("does not trust the issuer"),
        "the server still trusts the old authority: {error}"
    );
}

#[tokio::test]
async fn keeps_the_old_certificate_when_new_files_are_invalid() {
    let (fixture, folder) = (TlsTestNetwork::new(), CertificateDir::new());
    let roots = fixture.authority.roots();
    let own = fixture.authority.issue([SERVER_NAME]).unwrap();
    folder.write_certificates(&own, &[&roots]);
    let tls = tls_builder(&fixture, 1, &folder).build().unwrap();
    let before = tls.status().borrow().expires_at;
    type Change<'a> = Box<dyn Fn() + 'a>;
    let write = |name, text: &'static str| std::fs::write(folder.file(name), text).unwrap();
    let changes: [(Change<'_>, &str); 6] = [
        (Box::new(|| write("tls.crt", "garbage")), "tls.crt holds no certificate"),
        (Box::new(|| write("tls.crt", "")), "tls.crt holds no certificate"),
        (Box::new(|| write("tls.key", "")), "tls.key holds no private key"),
        (
            Box::new(|| write("ca.crt", "-----BEGIN CERTIFICATE-----\n!\n")),
            "ca.crt does not contain a valid certificate in PEM format",
        ),
        (Box::new(|| std::fs::remove_file(folder.file("ca.crt")).unwrap()), "cannot read"),
        (
            Box::new(|| {
                let other = fixture.authority.issue([SERVER_NAME]).unwrap();
                replace_file(&folder.file("tls.crt"), &pem_bytes(&other.chain));
            }),
            "tls.key does not match the certificate in",
        ),
    ];
    for (change, words) in changes {
        change();
        let error = tls.reload().expect_err("invalid files were accepted").to_string();
        assert!(error.contains(words), "{words}: {error}");
        assert_eq!(tls.status().borrow().expires_at, before);
        // Restores the valid files.
        folder.write_certificates(&own, &[&roots]);
        assert!(tls.reload().is_ok(), "the restored files were rejected");
    }
}

#[tokio::test]
async fn reports_invalid_files_until_they_are_valid() {
    let (fixture, folder) = (TlsTestNetwork::new(), CertificateDir::new());
    let own = fixture.authority.issue([SERVER_NAME]).unwrap();
    folder.write_certificates(&own, &[&fixture.authority.roots()]);
    let tls = tls_builder(&fixture, 1, &folder).reload_interval(Duration::from_millis(1)).build().unwrap();
    std::fs::write(folder.file("tls.crt"), "garbage").unwrap();
    for _ in 0..3 {
        tls.reload().expect_err("the file is still invalid");
    }
    let mut status = tls.status();
    // Connecting starts the periodic reload.
    let _ = Channel::builder("10.0.0.9:1").transport(tls.clone()).connect().await;
    status.wait_for(|status| status.error.is_some()).await.unwrap();
    folder.write_certificates(&own, &[&fixture.authority.roots()]);
    status.wait_for(|status| status.error.is_none()).await.unwrap();
    assert!(!tls.reload().unwrap(), "the previous certificates are still in use");
}

#[test]
fn reloads_while_the_runtime_of_the_first_connection_is_idle() {
    let (fixture, folder) = (TlsTestNetwork::new(), CertificateDir::new());
    folder
        .write_certificates(&fixture.authority.issue([SERVER_NAME]).unwrap(), &[&fixture.authority.roots()]);
    let tls = tls_builder(&fixture, 1, &folder).reload_interval(Duration::from_millis(1)).build().unwrap();

    let (first, main) = (stopped_runtime(), stopped_runtime());
    for runtime in [&first, &main] {
        let _ = runtime.block_on(Channel::builder("10.0.0.9:1").transport(tls.clone()).connect());
    }

    std::fs::write(folder.file("tls.crt"), "garbage").unwrap();
    main.block_on(async {
        let mut status = tls.status();
        let reloaded = status.wait_for(|status| status.error.is_some());
        tokio::time::timeout(Duration::from_secs(30), reloaded).await.unwrap().unwrap();
    });
}

/// Kubernetes mounts a secret like this: the files are symlinks through a directory symlink, which it replaces.
#[cfg(unix)]
#[tokio::test]
async fn reloads_files_behind_a_switched_symlink() {
    use std::os::unix::fs::symlink;

    let (fixture, folder) = (TlsTestNetwork::new(), CertificateDir::new());
    let version = |name: &str, identity| {
        std::fs::create_dir(folder.file(name)).unwrap();
        let own = fixture.authority.issue([identity]).unwrap();
        std::fs::write(folder.file(name).join("tls.crt"), pem_bytes(&own.chain)).unwrap();
        std::fs::write(folder.file(name).join("tls.key"), pem_bytes(&own.key)).unwrap();
        std::fs::write(folder.file(name).join("ca.crt"), pem_bytes(&fixture.authority.roots())).unwrap();
    };
    version("..1", "spiffe://prod/first");
    symlink("..1", folder.file("..data")).unwrap();
    for name in ["tls.crt", "tls.key", "ca.crt"] {
        symlink(format!("..data/{name}"), folder.file(name)).unwrap();
    }
    let addr = fixture.start_server(fixture.tls_builder(1, &[SERVER_NAME])).await;
    let tls = tls_builder(&fixture, 2, &folder).reload_interval(Duration::from_millis(1)).build().unwrap();
    let mut status = tls.status();
    let connect = async || {
        let channel = Channel::builder(addr).transport(tls.clone()).connect().await.unwrap();
        DoorClient::new(channel).knock().await.unwrap()
    };
    assert_eq!(connect().await, "spiffe://prod/first");
    version("..2", "spiffe://prod/second");
    symlink("..2", folder.file("..new")).unwrap();
    std::fs::rename(folder.file("..new"), folder.file("..data")).unwrap();
    status.wait_for(|status| status.reloads == 1).await.unwrap();
    assert_eq!(connect().await, "spiffe://prod/second");

    std::fs::write(folder.file("..2").join("tls.crt"), "garbage").unwrap();
    let error = status.wait_for(|status| status.error.is_some()).await.unwrap().error.clone().unwrap();
    assert!(matches!(&*error, TlsError::NoPemItems { .. }), "{error}");
    assert_eq!(connect().await, "spiffe://prod/second", "the invalid file replaced the certificate");
}

#[tokio::test]
async fn reports_the_remaining_validity_of_a_certificate() {
    let fixture = TlsTestNetwork::new();
    let now = std::time::SystemTime::now();
    let hour = Duration::from_secs(3600);
    let own = fixture.authority.issue_with_validity([SERVER_NAME], now - hour, now + hour).unwrap();
    let tls = fixture.tls_builder_with(1, Some(own)).build().unwrap();
    let left = tls.status().borrow().expires_in().unwrap();
    assert!(left <= hour && left > hour / 2, "{left:?}");
    let client = fixture.tls_builder_with(1, None).roots(fixture.authority.roots()).build().unwrap();
    assert_eq!(client.status().borrow().expires_in(), None);
}
