//! Builds the modules `node` and `app` as one program with the crates of a release.
//!
//! The program is an example in the workspace of the release. The release so keeps the versions of its dependencies, which can change a
//! format too. They also get the features of `cargo test --workspace`, so cargo reuses the unchanged ones from that build.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use rpcnet::Result;
use rpcnet_tests::rolling::cargo_build;

const MANIFEST: &str = r#"
[package]
name = "node"
edition = "2024"

[dependencies]
rpcnet = { path = "../rpcnet", features = ["redis"] }
rpcnet-app = { path = "../rpcnet-app", features = ["postgres", "redis"] }
rpcnet-cluster = { path = "../rpcnet-cluster" }
serde.workspace = true
serde_json.workspace = true
tokio = { workspace = true, features = ["io-std", "io-util", "rt-multi-thread"] }
"#;

const MAIN: &str = "
fn main() -> rpcnet::Result<()> {
    if std::env::args().any(|arg| arg == app::APP_ARG) { app::main() } else { node::main() }
}
";

/// Returns the path of the program. `release` is a commit.
pub(crate) fn build_node(release: &str) -> Result<PathBuf> {
    let repository =
        Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the package is in the repository");
    let source = repository.join("target/releases/rolling").join(release).join("source");
    let name = format!("node-{release}");

    extract(repository, release, &source)?;
    edit_workspace(&source.join("Cargo.toml"), release)?;
    write_package(repository, &source.join("node"), &name)?;

    let current_program = env::current_exe()?;
    let target = current_program.ancestors().nth(2).ok_or("this program is not in a target folder")?;
    run(cargo_build()
        .current_dir(&source)
        .envs([("CARGO_INCREMENTAL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")])
        .args(["--workspace", "--example", &name, "--target-dir"])
        .arg(target))?;
    Ok(target.join("debug/examples").join(name))
}

/// Adds the member `node`, and appends the commit to the version of all crates.
///
/// Cargo identifies a compiled crate by its version and its path within the workspace. With equal versions, it would take the current
/// crates for those of the release, or the reverse.
fn edit_workspace(manifest: &Path, release: &str) -> Result<()> {
    const VERSION: &str = "[workspace.package]\nversion = \"";

    let mut text = fs::read_to_string(manifest)?.replacen("members = [", "members = [\"node\",", 1);
    let start = text.find(VERSION).ok_or("the workspace of the release has no version")? + VERSION.len();
    let length = text[start..].find('"').ok_or("the version of the release has no closing quote")?;

    text.insert_str(start + length, &format!("+{release}"));
    Ok(fs::write(manifest, text)?)
}

fn write_package(repository: &Path, package: &Path, name: &str) -> Result<()> {
    let module = |name: &str| {
        let path = repository.join(file!()).with_file_name(name).join("mod.rs");
        format!("#[path = {path:?}]\nmod {name};\n")
    };
    let code = module("node") + &module("app") + MAIN;

    fs::create_dir_all(package.join("examples"))?;
    fs::write(package.join("Cargo.toml"), MANIFEST)?;

    // A new modification time would cause another build.
    let example = package.join(format!("examples/{name}.rs"));
    if fs::read_to_string(&example).unwrap_or_default() != code {
        fs::write(example, code)?;
    }
    Ok(())
}

fn extract(repository: &Path, release: &str, folder: &Path) -> Result<()> {
    let archive = folder.with_extension("tar");
    fs::create_dir_all(folder)?;

    run(Command::new("git").current_dir(repository).args(["archive", release, "--output"]).arg(&archive))
        .map_err(|error| format!("{error}; in a shallow clone, run `git fetch --unshallow` first"))?;
    run(Command::new("tar").current_dir(folder).arg("-xf").arg(&archive))
}

fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().display().to_string();
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{program} failed with {status}").into()),
        Err(error) => Err(format!("cannot start {program}: {error}").into()),
    }
}
