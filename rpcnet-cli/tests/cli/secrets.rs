//! `rpcnet secrets`. All other tests use the files that it creates.

#[cfg(unix)]
use std::process::Command;
use std::{fs, path::Path};

use rpcnet_app::App;
use rpcnet_cluster::Security;

use crate::test_cluster::{Output, TestCluster, rpcnet};

pub(crate) fn secrets(folder: &Path, arguments: &[&str]) -> Output {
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

#[tokio::test]
async fn a_caller_has_no_shared_secret_and_can_only_call() {
    let mut cluster = TestCluster::new();
    let [first, _second] = ["shop-1", "shop-2"].map(|label| cluster.start(label, "app"));
    cluster.wait_for(&["call", "Orders/worker", "--all"], &["\"shop-1\"", "\"shop-2\""]);
    secrets(cluster.secrets.path(), &["issue", ".", "--caller", "batch"]).expect(0, &["prod/clients/batch"]);

    for name in ["caller", "batch"] {
        let files = cluster.secrets.path().join(name).read_dir().unwrap();
        let mut files = Vec::from_iter(files.map(|file| file.unwrap().file_name()));
        files.sort();
        assert_eq!(files, ["ca.crt", "security.toml", "tls.crt", "tls.key"]);
        assert!(!has_name(&cluster.secrets.path().join(name), "localhost"));
    }

    let file = cluster.security_file("caller");
    let run = |seed: &str, arguments: &[&str]| {
        Output::of(rpcnet(arguments).env("RPCNET_SECURITY", &file).env("RPCNET_SEEDS", seed))
    };
    run(&first.rpc, &["members"]).expect(0, &["shop-1", "shop-2"]);
    run(&first.rpc, &["call", "Orders/worker", "--worker", "shop-2"]).expect(0, &["shop-2"]);
    run(&first.gossip, &["members"]).expect(2, &["RPC port"]);

    let vars = [
        ("RPCNET_CLUSTER", "rpcnet"),
        ("RPCNET_SECURITY", file.to_str().unwrap()),
        ("RPCNET_SEEDS", &first.rpc),
    ];
    let settings = || App::from_vars(vars).unwrap();
    assert_eq!(settings().connect().await.unwrap().registry().worker_count(), 2);

    let error = settings().join().await.unwrap_err().to_string();
    assert!(error.contains("use `connect`"), "{error}");
    let error = settings().bind().await.unwrap_err().to_string();
    assert!(error.contains("the file of a worker"), "{error}");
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

/// Returns whether the certificate in a folder has a DNS name.
fn has_name(folder: &Path, name: &str) -> bool {
    let (_, pem) = x509_parser::pem::parse_x509_pem(&fs::read(folder.join("tls.crt")).unwrap()).unwrap();
    pem.contents.windows(name.len()).any(|part| part == name.as_bytes())
}

#[test]
fn only_the_worker_gets_the_names_of_init() {
    let folder = tempfile::tempdir().unwrap();
    secrets(folder.path(), &["init", ".", "--dns", "shop.example"]).expect(0, &[]);

    assert!(has_name(&folder.path().join("worker"), "shop.example"));
    assert!(!has_name(&folder.path().join("client"), "shop.example"));
}

#[test]
fn a_renewal_keeps_the_names_or_reports_those_that_it_drops() {
    let folder = tempfile::tempdir().unwrap();
    let issue = |arguments: &[&str]| secrets(folder.path(), &[&["issue"], arguments].concat());
    let has_name = |out: &str, name| has_name(&folder.path().join(out), name);
    secrets(folder.path(), &["init", "--dns", "shop.example", "--dns", "192.0.2.7"]).expect(0, &[]);

    issue(&["--worker", "worker", "--out", "kept"]).expect(0, &["shop.example", "192.0.2.7"]);
    assert!(has_name("kept", "shop.example"));

    issue(&["--worker", "worker", "--out", "replaced", "--dns", "new.example"])
        .expect(0, &["drops", "shop.example"]);
    assert!(has_name("replaced", "new.example") && !has_name("replaced", "shop.example"));

    // `init` of release 0.2.1 has given clients the names of the worker.
    issue(&["--client", "ops", "--dns", "shop.example", "--dns", "ops.internal"]).expect(0, &[]);
    issue(&["--client", "ops", "--out", "ops"]).expect(0, &["drops shop.example"]);
    assert!(has_name("ops", "ops.internal") && !has_name("ops", "shop.example"));
}

#[test]
fn no_error_contains_a_secret_that_is_in_the_wrong_place() {
    let cluster = TestCluster::new();
    let folder = cluster.secrets.path().join("client");
    let read = |name| fs::read_to_string(folder.join(name)).unwrap();
    let [key, token, pem, toml] = ["gossip.keys", "monitoring.token", "tls.key", "security.toml"].map(read);
    let (key, token, pem_line) = (key.trim(), token.trim(), pem.lines().nth(2).unwrap());
    let base64 = "q/Zk3vT+8LmWx0/Rb5NcYe7HsUa2/Gd9JfPo4Vi1KwE=";

    let files = [
        ("hex.toml", toml.replace("gossip.keys", key)),
        ("base64.toml", toml.replace("gossip.keys", base64)),
        ("unquoted.toml", toml.replace("\"gossip.keys\"", key)),
        ("section.toml", format!("gossip = '{key}'")),
        ("name.toml", format!("{toml}{key} = 1")),
        ("twice.toml", format!("{toml}{key} = 1\n{key} = 1")),
        ("version.toml", format!("version = 'hunter2'\n{toml}")),
        ("short.toml", toml.replace("tls.key", "hunter2")),
        ("pem.toml", toml.replace("\"tls.key\"", &format!("\"\"\"{pem}\"\"\""))),
        ("line.toml", toml.replace("tls.key", "line.key")),
        ("line.key", format!("-----BEGIN PRIVATE KEY----- {pem_line}\n-----END PRIVATE KEY-----\n")),
    ];
    files.iter().for_each(|(name, text)| fs::write(folder.join(name), text).unwrap());

    let mut mistakes = Vec::from_iter(files.iter().map(|(name, _)| ["--security", *name]));
    mistakes.extend(["gossip.keys", "monitoring.token", "tls.key", key].map(|file| ["--security", file]));
    mistakes.extend([["--token-file", token], ["--token-file", "hunter2"], ["--ca", base64]]);
    mistakes.extend([["--seeds", key], ["--seeds", "hunter2"], ["--seeds", "redis://shop:hunter2@db:6379"]]);

    let bytes = format!("{:?}", &pem_line.as_bytes()[..8]);
    let parts =
        [&key[..16], &token[..16], &pem_line[..16], &base64[20..], "hunter2", bytes.trim_matches(['[', ']'])];
    let mut leaks = Vec::new();
    for mistake in mistakes {
        let mut command = cluster.command(&[&["members"], &mistake[..]].concat());
        let output = Output::of(command.current_dir(&folder));

        if parts.iter().any(|part| output.expect(2, &[]).stderr.contains(part)) {
            leaks.push(output.stderr);
        }
    }
    assert!(leaks.is_empty(), "{leaks:#?}");

    let help =
        Output::of(rpcnet(&["members", "--help"]).env("RPCNET_SECURITY", key).env("RPCNET_SEEDS", key));
    assert!(!help.expect(0, &["RPCNET_SECURITY"]).stdout.contains(key));
}

#[cfg(unix)]
#[test]
fn the_steps_in_the_book_lock_out_a_stolen_folder() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../book/src/operations/stolen-secrets.md");
    let page = fs::read_to_string(page).unwrap();
    let scripts = page.split("```sh\n").skip(1).map(|rest| rest.split("```").next().unwrap());
    let [create, steps @ ..]: [&str; 4] = Vec::from_iter(scripts).try_into().unwrap();

    let (mut cluster, home) = (TestCluster::new(), tempfile::tempdir().unwrap());
    std::os::unix::fs::symlink(cluster.secrets.path(), home.path().join("secrets")).unwrap();
    let shell = |script: &str| {
        let script = format!("rpcnet() {{ \"$0\" \"$@\"; }}\n{}\n{script}", create.lines().last().unwrap());
        let mut command = Command::new("sh");
        command.args(["-ec", &script, env!("CARGO_BIN_EXE_rpcnet")]).current_dir(&home);
        Output::of(&mut command).expect(0, &[]);
    };

    shell("cp -R secrets/client stolen");
    let thief = |seed: &str| {
        let arguments = ["call", "Orders/worker", "--security", "stolen/security.toml", "--seeds", seed];
        Output::of(rpcnet(&arguments).current_dir(&home)).status
    };
    let mut worker = cluster.start("shop-0", "app");
    cluster.wait_for(&["call", "Orders/worker"], &["shop-0"]);
    assert_eq!([thief(&worker.gossip), thief(&worker.rpc)], [0, 0]);

    shell(create);
    for (number, step) in (1..).zip(steps) {
        // A client and a new worker with the files of this step work with the worker of the previous one.
        shell(step);
        shell(&format!("rpcnet members --security secrets/caller/security.toml --seeds {}", worker.rpc));
        shell("test ! -e secrets/caller/gossip.keys");
        cluster.run(&["call", "Orders/worker", "--worker", &worker.rpc]).expect(0, &["shop-"]);

        let label = format!("shop-{number}");
        worker = cluster.restart(worker, &label, "app");
        cluster.wait_for(&["call", "Orders/worker", "--worker", &label], &[&label]);
    }
    assert_eq!([thief(&worker.gossip), thief(&worker.rpc)], [2, 2]);

    // A thief can also get the new root, which is public.
    shell(page.split("```bash\n").nth(1).unwrap().lines().next().unwrap());
    assert_eq!([thief(&worker.gossip), thief(&worker.rpc)], [2, 2]);

    let arguments = ["call", "Orders/worker", "--security", "stolen/security.toml", "--seeds", &worker.rpc];
    Output::of(rpcnet(&arguments).current_dir(&home))
        .expect(2, &["the peer does not trust the issuer of the local certificate"]);
}

#[test]
fn rejects_a_key_of_another_authority() {
    let [cluster, other] = [TestCluster::new(), TestCluster::new()];
    fs::copy(other.secrets.path().join("ca.key"), cluster.secrets.path().join("ca.key")).unwrap();

    secrets(cluster.secrets.path(), &["issue", ".", "--client", "ops"]).expect(2, &["does not match"]);
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs OpenSSL"]
fn works_with_the_authority_of_the_script_in_deploy() {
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

#[test]
fn a_fresh_certificate_for_one_day_is_no_problem() {
    let mut cluster = TestCluster::new();
    fs::remove_dir_all(cluster.secrets.path().join("worker")).unwrap();
    secrets(cluster.secrets.path(), &["issue", ".", "--worker", "worker", "--days", "1"]).expect(0, &[]);

    let _worker = cluster.start("shop-1", "app");
    cluster.wait_for(&["call", "Orders/worker"], &["shop-1"]);
    cluster.run(&["why", "shop-1"]).expect(0, &[]);
}
