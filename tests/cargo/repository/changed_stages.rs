//! Checks that `.ci/run changed` selects the stages by the table in CONTRIBUTING.md.

use std::{
    env, fs,
    process::{Command, Output},
};

use rpcnet_tests::repository::repository_root;
use tempfile::TempDir;

/// The stages are functions of `.ci/run` that build nothing, so that a test can run them.
const HARMLESS_TABLE: &str = "\
| after a change of | run | and for a new rule, default or format |
|---|---|---|
| `orders` | `background` | `long_tests` |
| `payments` | `end_finished_jobs` | |
";

/// A git repository with the scripts and CONTRIBUTING.md, in one commit on `main`.
struct TestRepository {
    folder: TempDir,
}

impl TestRepository {
    fn new() -> Self {
        let repository = Self { folder: TempDir::new().unwrap() };
        repository.shell(&format!(
            "git init --quiet --initial-branch main && mkdir .ci && echo target >.gitignore
             cp '{root}'/.ci/{{run,changed}} .ci && cp '{root}'/CONTRIBUTING.md .",
            root = repository_root().display()
        ));
        repository.commit();
        repository
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn commit(&self) {
        self.shell(
            "git add --all && git -c user.name=Ann -c user.email=ann@example.com commit --quiet -m change",
        );
    }

    /// Clears the environment, because in a hook of git it leads to the real repository.
    fn try_shell(&self, script: &str) -> Output {
        let mut command = Command::new("bash");
        command.env_clear().env("PATH", env::var_os("PATH").unwrap());
        command.args(["-ec", script]).current_dir(&self.folder).output().unwrap()
    }

    fn shell(&self, script: &str) -> String {
        let output = self.try_shell(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the names of the selected stages, separated by spaces.
    fn stages(&self, base: &str) -> String {
        let output = self.shell(&format!(".ci/run changed --dry-run {base}"));
        Vec::from_iter(output.lines().map(|line| line.split_once(':').unwrap().0)).join(" ")
    }
}

#[test]
#[ignore = "needs git"]
fn a_path_selects_the_stages_of_its_longest_entry_and_of_its_kind() {
    let repository = TestRepository::new();

    for (path, text, expected) in [
        ("rpcnet/src/codec/json/new.rs", "", "attacks callers counts fuzzing upgrades"),
        ("rpcnet/src/codecs.rs", "", "attacks counts processes"),
        ("rpcnet-cli/src/two words.rs", "", "callers operations"),
        ("rpcnet-cli/template/README.md", "", "template"),
        ("rpcnet-cli/src/commands/new/mod.rs", "", "template"),
        ("tests/processes/src/bin/rotate/main.rs", "", "processes"),
        ("tests/processes/src/bin/netns/main.rs", "", ""),
        ("Cargo.toml", "", "features"),
        ("rpcnet-http/Cargo.toml", "", "callers features operations"),
        ("rpcnet-macros/src/lib.rs", "#[cfg(all(test, feature = \"tls\"))]", "features tutorial"),
        ("rpcnet-macros/src/lib.rs", "#[cfg(test)]", "tutorial"),
        ("README.md", "#[cfg(unix)]", ""),
    ] {
        repository.write(path, text);
        assert_eq!(repository.stages(""), expected, "{path}");
        repository.shell("git clean --quiet --force -d");
    }
}

#[test]
#[ignore = "needs git"]
fn the_changes_are_those_of_the_branch_and_the_uncommitted_ones() {
    let repository = TestRepository::new();
    repository.write("deploy/compose.yaml", "");
    repository.commit();

    repository.shell("git branch topic");
    repository.write("rpcnet-macros/src/lib.rs", "");
    repository.commit();

    repository.shell("git switch --quiet topic");
    repository.write("tests/fuzz/Cargo.lock", "");
    repository.commit();
    repository.shell("git mv deploy/compose.yaml compose.yaml");

    assert_eq!(repository.stages(""), "operations fuzzing");
    assert_eq!(repository.stages("HEAD"), "operations");
}

#[test]
#[ignore = "needs git"]
fn runs_only_the_selected_stages_and_prints_their_causes() {
    let repository = TestRepository::new();
    repository.write("CONTRIBUTING.md", HARMLESS_TABLE);
    assert_eq!(repository.shell(".ci/run changed"), "");

    repository.write("orders/cart.rs", "");
    repository.write("orders/price.rs", "");
    let output = repository.shell(".ci/run changed");

    assert!(output.starts_with("background: because of orders/cart.rs and 1 more\n"), "{output}");
    let started = output.lines().filter_map(|line| line.strip_prefix("=== ")?.split(' ').next());
    assert_eq!(Vec::from_iter(started), ["background"]);
}

#[test]
#[ignore = "needs git"]
fn rejects_an_unknown_base_or_option() {
    let repository = TestRepository::new();

    for (argument, expected) in [("mian", "unknown base: mian"), ("--dry", "unexpected arguments: --dry")] {
        let output = repository.try_shell(&format!(".ci/run changed {argument}"));
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).starts_with(expected), "{output:?}");
    }
}
