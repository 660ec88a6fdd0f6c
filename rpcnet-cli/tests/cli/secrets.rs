//! `rpcnet secrets`. All other tests use the files that it creates.

use std::{fs, path::Path, process::Command};

use rpcnet_cluster::Security;

use crate::test_cluster::{Output, TestCluster, rpcnet};

fn secrets(folder: &Path, arguments: &[&str]) -> Output {
    Output::of(rpcnet(&["secrets"]).args(arguments).current_dir(folder))
}

#[test]
fn issues_identities_in_the_domain_of_the_authority() {
    let folder = tempfile::tempdir().unwrap();
    secrets(folder.path(), &["issue", "--client", "ops"]).expect(2, &["rpcnet secrets init"]);
    secrets(folder.path(), &["init", "--domain", "staging"]).expect(0, &["spiffe://staging/workers/worker"]);

    let issued =
        secrets(folder.path(), &["issue", "--client", "ops", "--dns", "ops.internal", "--json"]).json();
    let path = folder.path().join(issued["issued"][0]["security_file"].as_str().unwrap());

    let identity = Security::from_file(&path).unwrap().tls().identity().unwrap();
    assert_eq!(identity.as_str(), "spiffe://staging/clients/ops");
    assert!(!path.with_file_name("ca.key").exists());

    #[cfg(unix)]
    for name in ["tls.key", "gossip.keys", "../ca.key"] {
        use std::os::unix::fs::PermissionsExt;
        assert_eq!(
            fs::metadata(path.with_file_name("").join(name)).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
}

#[test]
fn never_overwrites_and_rejects_invalid_names() {
    let folder = tempfile::tempdir().unwrap();
    secrets(folder.path(), &["init"]).expect(0, &[]);
    let keys = || {
        ["ca.key", "gossip.keys", "worker/tls.key"]
            .map(|name| fs::read(folder.path().join("secrets").join(name)).unwrap())
    };
    let before = keys();

    secrets(folder.path(), &["init"]).expect(2, &["never overwritten"]);
    secrets(folder.path(), &["issue", "--worker", "worker"]).expect(2, &["never overwritten"]);
    secrets(folder.path(), &["issue", "--worker", "ca.key"]).expect(2, &["ca.key"]);
    secrets(folder.path(), &["issue", "--worker", "../outside"]).expect(2, &["letters, digits"]);
    secrets(folder.path(), &["issue", "--worker", "shop", "--dns", "shop:7001"])
        .expect(2, &["without a port"]);
    assert_eq!(keys(), before);

    secrets(folder.path(), &["issue", "--worker", "worker", "--out", "renewed"]).expect(0, &["renewed"]);
}

#[test]
fn rejects_a_key_of_another_authority() {
    let [cluster, other] = [TestCluster::new(), TestCluster::new()];
    fs::copy(other.secrets.path().join("ca.key"), cluster.secrets.path().join("ca.key")).unwrap();

    secrets(cluster.secrets.path(), &["issue", ".", "--client", "ops"]).expect(2, &["does not match"]);
}

#[cfg(target_os = "linux")]
#[test]
fn works_with_the_authority_of_the_script_in_deploy() {
    if Command::new("openssl").arg("version").output().is_err() {
        assert!(std::env::var_os("CI").is_none(), "the CI needs openssl");
        return eprintln!("skipped: openssl is not installed");
    }

    let mut cluster = TestCluster::new();
    let folder = cluster.secrets.path().to_owned();
    fs::remove_dir_all(&folder).unwrap();
    let script = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/create-secrets"))
        .arg(&folder)
        .output()
        .unwrap();
    assert!(script.status.success(), "{script:?}");

    let worker = cluster.start("shop-1", "worker");
    cluster.run(&["schema", "fetch", &worker.rpc]).expect(0, &["Orders"]);

    secrets(&folder, &["issue", ".", "--client", "ops"]).expect(0, &["spiffe://prod/clients/ops"]);
    let security = cluster.security_file("ops");
    cluster.run(&["call", "Orders/worker", "--security", security.to_str().unwrap()]).expect(0, &["shop-1"]);
}
