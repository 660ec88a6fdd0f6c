//! Keeps the secrets of a project and those of the workspace above it out of each other's images.

use std::{fs, path::Path};

use super::{changes::Changes, folder::with_missing_lines};

/// The files with the rules for a build in the root. Podman prefers the first one to the second.
const IGNORE_FILES: [&str; 4] =
    [".containerignore", ".dockerignore", "Containerfile.dockerignore", "Dockerfile.dockerignore"];

/// Returns the rules that apply to each image of a root.
pub(super) fn ignored_lines(root: &Path) -> String {
    let bytes = IGNORE_FILES[..2].iter().find_map(|name| fs::read(root.join(name)).ok()).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    text.trim_start_matches('\u{feff}').lines().flat_map(|line| [line, "\n"]).collect()
}

/// Lets the existing images of a root ignore the secrets of the project at this path below it.
pub(super) fn hide_secrets(root: &Path, project: &str, changes: &mut Changes) -> Result<(), String> {
    let lines = format!("/{project}/secrets\n/{project}/.env\n");
    let has = |name: &&str| root.join(name).is_file();

    for name in IGNORE_FILES.into_iter().filter(has) {
        changes.edit(&root.join(name), |original| with_missing_lines(original, &lines))?;
    }
    if !has(&".dockerignore") && ["Containerfile", "Dockerfile"].iter().any(has) {
        changes.create(&root.join(".dockerignore"), &lines)?;
    }
    Ok(())
}
