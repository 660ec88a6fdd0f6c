//! Runs the tests of `rpcnet new --postgres` with a temporary server in `DATABASE_URL`.

#![cfg(unix)]

extern crate rpcnet_template_postgres as services;

#[path = "../../../rpcnet-cli/template/postgres/tests/orders.rs"]
mod as_child_process;

use std::{env, io, process::Command};

use rpcnet_postgres::test_server::TestPostgres;

#[test]
#[ignore = "needs PostgreSQL"]
fn the_tests_of_the_project_pass() -> io::Result<()> {
    let postgres = TestPostgres::spawn();

    let mut tests = Command::new(env::current_exe()?);
    let output = tests
        .args(["--include-ignored", "as_child_process"])
        .env("DATABASE_URL", postgres.url())
        .output()?;

    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("test result: ok. 7 passed"), "{report}");
    Ok(())
}
