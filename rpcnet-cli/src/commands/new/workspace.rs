//! The existing workspace of which a new project becomes a member.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde::Deserialize;

use super::{
    changes::Changes,
    manifest::{Manifest, toml_string, with_slashes},
    project::Project,
};
use crate::output;

/// The keys of `[package]` that a member inherits. Cargo also permits `edition`, `rust-version` and `publish`. But the code needs its
/// edition and its compiler, and no registry has RpcNet.
const INHERITED_KEYS: [&str; 13] = [
    "authors",
    "categories",
    "description",
    "documentation",
    "exclude",
    "homepage",
    "include",
    "keywords",
    "license",
    "license-file",
    "readme",
    "repository",
    "version",
];

const SQLITE_MINOR_MIN: u32 = 30;

pub(super) struct Workspace {
    root: PathBuf,
    manifest: Manifest,
    /// The folder of the project, as seen from the root.
    member: PathBuf,
}

/// The needed part of the output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

impl Workspace {
    /// Returns the nearest workspace above the project that does not exclude it, and the nearer ones that do. `cargo locate-project` would
    /// need an existing package.
    pub(super) fn find(project: &Project) -> Result<(Option<Self>, Vec<Self>), String> {
        let mut excluding = Vec::new();

        for root in project.real_folder.ancestors().skip(1) {
            let path = root.join("Cargo.toml");
            if !path.is_file() {
                continue;
            }

            let manifest =
                fs::read_to_string(&path).map_err(|error| error.to_string()).and_then(Manifest::parse);
            let manifest = manifest.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            let member = project.real_folder.strip_prefix(root).expect("the root is an ancestor").to_owned();

            let workspace = Self { root: root.to_owned(), manifest, member };
            if workspace.manifest.get("workspace").is_none() {
                continue;
            }
            if !workspace.leaves_out(&project.real_folder) {
                return Ok((Some(workspace), excluding));
            }
            excluding.push(workspace);
        }
        Ok((None, excluding))
    }

    /// Fails if the lock file has a version of `libsqlite3-sys` that sqlx does not accept. Its migrations bring that package into the
    /// resolution, and a workspace can have only one version of it.
    pub(super) fn check_room_for_sqlx(&self) -> Result<(), String> {
        let lock = fs::read_to_string(self.root.join("Cargo.lock")).unwrap_or_default();
        let version = lock.lines().skip_while(|line| *line != r#"name = "libsqlite3-sys""#).nth(1);
        let minor = version.and_then(|line| line.split('.').nth(1)?.parse::<u32>().ok());

        match minor {
            Some(..SQLITE_MINOR_MIN) => Err(format!(
                "sqlx needs libsqlite3-sys 0.{SQLITE_MINOR_MIN} or later, and the workspace has an older one; upgrade the package that uses \
                 it, or put the project's folder into `workspace.exclude` of {}",
                self.manifest_path().display()
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path from the root to the project.
    pub(super) fn member(&self) -> String {
        with_slashes(&self.member)
    }

    /// Returns the path from the project to the root.
    pub(super) fn way_to_root(&self) -> String {
        Vec::from_iter(self.member.iter().map(|_| "..")).join("/")
    }

    /// Returns the keys of `[package]` that the project inherits, as with `cargo new`.
    pub(super) fn inherited_keys(&self) -> Vec<&str> {
        self.manifest.package_keys().filter(|key| INHERITED_KEYS.contains(key)).collect()
    }

    pub(super) fn has_lints(&self) -> bool {
        self.manifest.get("workspace.lints").is_some()
    }

    /// Fails if a member has a package, a library or a program with one of the project's names.
    pub(super) fn check_names(&self, project: &Project) -> Result<(), String> {
        // Cargo cannot read a workspace whose `members` already name the project's folder. Then `add` finds a repeated package.
        let packages = packages(&self.root).unwrap_or_default();
        let own = [project.name.clone(), format!("{}-api", project.name), project.library()];

        for package in &packages {
            // The files of the other targets have a hash in their name, or a folder of their own.
            let is_shared = |kind: &String| kind == "bin" || kind == "proc-macro" || kind.ends_with("lib");
            let targets = package.targets.iter().filter(|target| target.kind.iter().any(is_shared));
            let mut names = [&package.name].into_iter().chain(targets.map(|target| &target.name));

            if let Some(name) = names.find(|name| own.iter().any(|own| is_same_crate(own, name))) {
                return Err(format!(
                    "the name `{name}` is taken by {}; choose another one with --name",
                    package.manifest_path.display()
                ));
            }
        }
        Ok(())
    }

    /// Makes the written project a member, and checks with cargo that the workspace works. `rpcnet` is the folder of `--path`.
    pub(super) fn add(&mut self, rpcnet: Option<&Path>, changes: &mut Changes) -> Result<(), String> {
        // Cargo makes each dependency below the root a member. The project's `api` needs that, but RpcNet has a workspace of its own.
        if let Some(rpcnet) = rpcnet
            && let Ok(inside) = rpcnet.strip_prefix(&self.root)
            && rpcnet != self.root
            && rpcnet.join("Cargo.toml").is_file()
            && !self.excludes(rpcnet)
        {
            self.add_entry("exclude", &with_slashes(inside), changes)?;
        }

        // A pattern such as `services/*` can already match.
        if self.check_member().is_ok() {
            return Ok(());
        }
        self.add_entry("members", &self.member(), changes)?;
        self.check_member()
    }

    pub(super) fn print_notes(&self) {
        output::note(format_args!(
            "the project is a member of {}, and shares its profiles, its Cargo.lock and its build folder",
            self.manifest_path().display()
        ));

        if self.manifest.has_resolver_1() {
            output::note(
                "the workspace has cargo's resolver 1, which builds the test features into the program; set `resolver = \"3\"` in \
                 [workspace]",
            );
        }
    }

    /// Returns whether a project with its own workspace can be in this folder. Unlike in cargo, a member above it does not count.
    fn leaves_out(&self, folder: &Path) -> bool {
        let paths = |list| self.manifest.entries(list).map(|entry| self.root.join(entry));
        paths("exclude").any(|path| folder.starts_with(path)) && paths("members").all(|path| path != folder)
    }

    /// As in cargo, both lists contain the starts of paths here, and `members` has priority.
    fn excludes(&self, folder: &Path) -> bool {
        let is_in = |list| self.manifest.entries(list).any(|entry| folder.starts_with(self.root.join(entry)));
        is_in("exclude") && !is_in("members")
    }

    fn add_entry(&mut self, list: &str, entry: &str, changes: &mut Changes) -> Result<(), String> {
        let path = self.manifest_path();
        let Some(edited) = self.manifest.with_entry(list, entry) else {
            return Err(format!(
                "cannot edit {}; add {} to its `workspace.{list}`",
                path.display(),
                toml_string(entry)
            ));
        };

        self.manifest = edited;
        changes.edit(&path, |_| self.manifest.text().into())
    }

    fn check_member(&self) -> Result<(), String> {
        let manifest = self.root.join(&self.member).join("Cargo.toml");
        let is_project =
            |package: &Package| package.manifest_path.canonicalize().is_ok_and(|path| path == manifest);

        let problem = match packages(&self.root) {
            Ok(packages) if packages.iter().any(is_project) => return Ok(()),
            Ok(_) => "cargo does not list it as a member".to_owned(),
            Err(error) => error,
        };
        Err(format!(
            "cannot add the project to {}; fix the problem below, or put the project's folder into `workspace.exclude`\n{problem}",
            self.manifest_path().display()
        ))
    }

    fn manifest_path(&self) -> PathBuf {
        self.root.join("Cargo.toml")
    }
}

/// Fails if cargo cannot read the package or the workspace in this folder.
pub(super) fn check_readable(folder: &Path) -> Result<(), String> {
    packages(folder).map(drop).map_err(|problem| {
        format!(
            "the project would break {}; choose another folder\n{problem}",
            folder.join("Cargo.toml").display()
        )
    })
}

/// Returns the members. Cargo needs no network for that, and writes no file.
fn packages(folder: &Path) -> Result<Vec<Package>, String> {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1", "--color=never", "--quiet"]);

    let output = cargo.current_dir(folder).output().map_err(|error| format!("cannot run cargo: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
    }

    let metadata = serde_json::from_slice::<Metadata>(&output.stdout);
    Ok(metadata.map_err(|error| format!("cannot read the output of `cargo metadata`: {error}"))?.packages)
}

fn is_same_crate(first: &str, second: &str) -> bool {
    first.replace('-', "_") == second.replace('-', "_")
}
