//! Compares values with those that a release produced. The files are in the folder `fixtures` of this crate.

use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;

/// The releases whose stored files must open.
pub(crate) const RELEASES: [&str; 2] = ["2b7d8f3", "92f950c"];

pub(crate) fn fixture_path(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(path)
}

/// The path of a file with one `name = value` per line.
pub(crate) struct Fixture<'a>(pub(crate) &'a str);

impl Fixture<'_> {
    #[track_caller]
    pub(crate) fn assert_bytes(&self, name: &str, bytes: &[u8]) {
        self.assert_text(name, &HEXLOWER.encode(bytes));
    }

    #[track_caller]
    pub(crate) fn assert_value(&self, name: &str, value: impl Debug) {
        self.assert_text(name, &format!("{value:?}"));
    }

    #[track_caller]
    fn assert_text(&self, name: &str, actual: &str) {
        let text = fs::read_to_string(fixture_path(self.0)).expect("the fixture is in the repository");
        let fixed = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));

        assert_eq!(Some(actual), fixed, "`{name}` differs from fixtures/{}: this breaks upgrades", self.0);
    }
}
