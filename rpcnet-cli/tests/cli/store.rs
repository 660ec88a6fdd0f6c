//! Runs `rpcnet store import` as a process. The tests of `rpcnet-postgres` check the imported data.

use std::process::Command;

const SOURCE: &str = "memory://:hunter2@nowhere";
const TARGET: &str = "postgres://shop:hunter2@nowhere.invalid/shop";

/// Returns the exit status and the output.
fn import(arguments: &[&str], [source, target]: [&str; 2]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rpcnet"));
    command.args(["store", "import"]).args(arguments);

    let output = command.env("RPCNET_IMPORT_FROM", source).env("RPCNET_IMPORT_TO", target).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn no_output_contains_a_password() {
    let first_error =
        if cfg!(feature = "import") { "the URL of the source is invalid" } else { "`--features import`" };

    for (arguments, expected_status, expected) in [
        (&["--help"][..], 0, "RPCNET_IMPORT_FROM"),
        (&[], 2, first_error),
        (&[SOURCE, TARGET], 2, first_error),
        (&[SOURCE, SOURCE, TARGET], 2, "takes two URLs"),
    ] {
        let (status, output) = import(arguments, [SOURCE, TARGET]);

        assert_eq!(status, expected_status, "{output}");
        assert!(output.contains(expected) && !output.contains("hunter2"), "{output}");
    }
}

#[cfg(all(unix, feature = "import"))]
#[test]
#[ignore = "needs PostgreSQL"]
fn a_file_is_imported_once() {
    let postgres = rpcnet_postgres::test_server::TestPostgres::spawn();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records.redb");
    drop(rpcnet::store::RedbStore::open(&path, rpcnet::CacheLimits::default()).unwrap());

    let urls = [&*format!("redb:{}?window=1h", path.display()), &postgres.url()];
    let (status, output) = import(&[], urls);
    assert!(status == 0 && output.contains("imported records: 0"), "{output}");

    let (status, output) = import(&[], urls);
    assert!(status == 2 && output.contains("has already copied"), "{output}");
}
