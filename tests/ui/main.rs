//! Compiles programs that use `#[rpc_trait]`: those in `pass/` must run, those in `fail/` must cause the
//! errors in their `.stderr` file.
//!
//! `TRYBUILD=overwrite cargo test -p rpcnet-tests --test ui` overwrites the `.stderr` files with the current errors. Review the
//! diff.

#[test]
fn valid_programs_run_and_invalid_ones_fail_with_the_expected_errors() {
    let cases = trybuild::TestCases::new();
    cases.pass("ui/pass/*.rs");
    cases.compile_fail("ui/fail/*.rs");
}
