//! Puts the files of a project beside those that its folder already has.

use std::path::{Path, PathBuf};

use super::changes::Changes;

pub(super) const README: &str = "README.md";

/// These files get the lines that they lack, as with `cargo init`. Otherwise the secrets would end up in a commit or an image.
const IGNORE_FILES: [&str; 2] = [".gitignore", ".dockerignore"];

/// sqlx would apply the files that this folder already has to the project's database.
const MIGRATIONS: &str = "migrations";

/// Compose would prefer the project's `compose.yaml` to each of these.
const OTHER_COMPOSE_FILES: [&str; 3] = ["compose.yml", "docker-compose.yaml", "docker-compose.yml"];

/// Returns the name of the project's README, which leaves the usual name to an existing one.
pub(super) fn readme_name(folder: &Path) -> &'static str {
    if exists(&folder.join(README)) { "README.rpcnet.md" } else { README }
}

/// Returns the outermost folders below `folder` that have a manifest. The search follows no link, because links can form a cycle.
pub(super) fn packages_below(folder: &Path) -> Vec<PathBuf> {
    let mut packages = Vec::new();

    for entry in folder.read_dir().into_iter().flatten().flatten() {
        let path = entry.path();
        if !entry.file_type().is_ok_and(|kind| kind.is_dir()) || entry.file_name() == ".git" {
            continue;
        }

        if path.join("Cargo.toml").is_file() {
            packages.push(path);
        } else {
            packages.extend(packages_below(&path));
        }
    }
    packages
}

/// Writes the files, unless one of them has a conflict. Their paths start in `folder`.
pub(super) fn write(folder: &Path, files: &[(&str, String)], changes: &mut Changes) -> Result<(), String> {
    let is_extended = |name: &str| IGNORE_FILES.contains(&name) && folder.join(name).is_file();
    let (extended, created): (Vec<_>, Vec<_>) = files.iter().partition(|(name, _)| is_extended(name));

    let compose_files =
        OTHER_COMPOSE_FILES.map(|name| folder.join(name)).into_iter().filter(|path| exists(path));

    let conflicts = created.iter().filter_map(|(name, _)| find_conflict(folder, name));
    let conflicts = conflicts.chain(compose_files);
    let mut conflicts = Vec::from_iter(conflicts.map(|path| path.display().to_string()));
    conflicts.sort();
    conflicts.dedup();
    if !conflicts.is_empty() {
        return Err(format!(
            "the project conflicts with {}; move that, or choose another folder",
            conflicts.join(", ")
        ));
    }

    for (name, text) in created {
        changes.create(&folder.join(name), text)?;
    }
    for (name, text) in extended {
        changes.edit(&folder.join(name), |original| with_missing_lines(original, text))?;
    }
    Ok(())
}

/// Returns an existing entry with the path of a new file, or one that is in the place of its folders.
fn find_conflict(folder: &Path, name: &str) -> Option<PathBuf> {
    let migrations = folder.join(MIGRATIONS);
    if name.starts_with(MIGRATIONS) && migrations.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    {
        return Some(migrations);
    }

    let file = folder.join(name);
    file.ancestors().find(|path| exists(path) && (*path == file || !path.is_dir())).map(Path::to_owned)
}

/// Unlike [`Path::exists`], this is also true for a broken link.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub(super) fn with_missing_lines(original: &[u8], lines: &str) -> Vec<u8> {
    let text = String::from_utf8_lossy(original);
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };

    let mut extended = original.to_vec();
    for missing in lines.lines().filter(|line| !text.lines().any(|other| other == *line)) {
        if !extended.is_empty() && !extended.ends_with(b"\n") {
            extended.extend(line_end.bytes());
        }
        extended.extend(missing.bytes().chain(line_end.bytes()));
    }
    extended
}
