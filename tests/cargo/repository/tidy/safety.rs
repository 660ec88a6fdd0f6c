//! Checks that `unsafe` code stays in one file.

use rpcnet_tests::repository::{assert_no_violations, files_with_extensions};

const ALLOWED_PATH: &str = "rpcnet/src/codec/model/shared_bytes.rs";

#[test]
fn only_the_cast_of_bytes_is_unsafe() {
    let files = files_with_extensions(&["rs"]).into_iter().filter(|file| file.path != ALLOWED_PATH);
    let found = files.filter(|file| file.text.contains(concat!("unsafe", "_code"))).map(|file| file.path);
    assert_no_violations("files that turn off the lint against `unsafe`", found);
}
