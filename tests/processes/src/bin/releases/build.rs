//! Builds the module `node` as a program with the crates of a release.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use rpcnet::Result;
use rpcnet_tests::rolling::cargo_build;

/// The manifest after the name of the package.
const MANIFEST: &str = r#"
edition = "2024"

[workspace]

[dependencies]
rpcnet = { path = "../source/rpcnet", features = ["redis"] }
rpcnet-cluster = { path = "../source/rpcnet-cluster" }
serde = { version = "1", features = ["derive"] }
tokio = { version = "1", features = ["io-std", "rt-multi-thread"] }

[profile.dev]
debug = false
incremental = false
"#;

/// Returns the path of the program. `release` is a commit.
pub(crate) fn build_node(release: &str) -> Result<PathBuf> {
    let repository =
        Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the repository");
    let output = repository.join("target/releases/rolling");
    let source = output.join(release).join("source");
    extract(repository, release, &source)?;

    let name = format!("node-{release}");
    let package = source.with_file_name("node");
    let module = repository.join(file!()).with_file_name("node/mod.rs");
    fs::create_dir_all(package.join("src"))?;
    fs::write(package.join("src/main.rs"), format!("#[path = {module:?}]\nmod node;\nuse node::main;\n"))?;
    fs::write(package.join("Cargo.toml"), format!("[package]\nname = {name:?}{MANIFEST}"))?;
    // A dependency can change a format too, so the release keeps its own versions.
    fs::copy(source.join("Cargo.lock"), package.join("Cargo.lock"))?;

    run(cargo_build().current_dir(&package).arg("--target-dir").arg(&output))?;
    Ok(output.join("debug").join(name))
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
