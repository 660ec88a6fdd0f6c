//! Programs that use `#[rpc_trait]`: those in `pass/` must run, those in `fail/` must cause the errors in their `.stderr` file.
//!
//! `TRYBUILD=overwrite cargo test -p rpcnet-ui-tests` overwrites the `.stderr` files with the current errors. Review the diff.

// With a passing case, `trybuild` would build each case separately instead of checking all of them at once.
pub mod pass;

#[test]
fn invalid_programs_fail_with_the_expected_errors() {
    trybuild::TestCases::new().compile_fail("fail/*.rs");
}
