//! Compares the output of the examples with their sections in README.md.

use std::{fs, path::Path, process::Command};

/// Returns the first text block in the README section of an example.
fn expected_output(name: &str) -> String {
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md")).unwrap();
    let section = readme.split(&format!("\n## {name}\n")).nth(1).expect("the example has a section");
    let block = section.split("```text\n").nth(1).expect("the section shows the output");
    block.split("```").next().unwrap().to_owned()
}

fn assert_output(name: &str, program: &str) {
    let output = Command::new(program).output().unwrap();
    assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8(output.stdout).unwrap(), expected_output(name), "{name}");
}

#[test]
fn quickstart_prints_the_response_in_the_readme_of_the_repository() {
    let output = Command::new(env!("CARGO_BIN_EXE_quickstart")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let (_, rest) = include_str!("../../../README.md").split_once("--bin quickstart").unwrap();
    let (_, comment) = rest.lines().next().unwrap().split_once("# prints ").unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("{comment}\n"));
}

#[test]
fn hello() {
    assert_output("hello", env!("CARGO_BIN_EXE_hello"));
}

#[test]
fn streaming() {
    assert_output("streaming", env!("CARGO_BIN_EXE_streaming"));
}

#[test]
fn middleware() {
    assert_output("middleware", env!("CARGO_BIN_EXE_middleware"));
}

#[test]
fn durable_payments() {
    assert_output("durable-payments", env!("CARGO_BIN_EXE_durable-payments"));
}

#[test]
fn errors() {
    assert_output("errors", env!("CARGO_BIN_EXE_errors"));
}

#[test]
fn deadlines() {
    assert_output("deadlines", env!("CARGO_BIN_EXE_deadlines"));
}

#[test]
fn mutual_tls() {
    assert_output("mutual-tls", env!("CARGO_BIN_EXE_mutual-tls"));
}

/// The README replaces the line with an address and an id by `…`, because they differ in each run.
#[test]
fn payments() {
    let output = Command::new(env!("CARGO_BIN_EXE_payments")).env_remove("DATABASE_URL").output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    let readme = expected_output("payments");
    let (start, end) = readme.split_once("…\n").expect("the README omits a line");
    assert!(printed.starts_with(start) && printed.ends_with(end), "{printed}");
}

/// The README replaces the parts that differ in each run by `…`.
#[test]
fn shop() {
    let output = Command::new(env!("CARGO_BIN_EXE_shop")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let printed = String::from_utf8(output.stdout).unwrap();
    let rest =
        expected_output("shop").split('…').try_fold(&*printed, |rest, part| Some(rest.split_once(part)?.1));
    assert_eq!(rest, Some(""), "{printed}");
}

#[cfg(unix)]
#[test]
#[ignore = "needs PostgreSQL"]
fn payments_with_postgres() {
    let postgres = rpcnet_postgres::test_server::TestPostgres::spawn();

    for _ in 0..2 {
        let output = Command::new(env!("CARGO_BIN_EXE_payments"))
            .env("DATABASE_URL", postgres.url())
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(String::from_utf8(output.stdout).unwrap(), expected_output("payments with PostgreSQL"));
    }
    assert_eq!(postgres.sql("SELECT count(*) FROM example_payments"), "6");
}
