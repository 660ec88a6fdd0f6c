//! Keeps the secrets of a project and those of the workspace above it out of each other's images.

use std::{fs, path::Path};

use super::{changes::Changes, folder::with_missing_lines};

/// The files with the rules for a build in the root. Podman prefers the first one to the second.
const IGNORE_FILES: [&str; 4] =
    [".containerignore", ".dockerignore", "Containerfile.dockerignore", "Dockerfile.dockerignore"];

/// Returns the rules that apply to each image of a root.
pub(super) fn ignored_lines(root: &Path) -> String {
    let mut files = IGNORE_FILES[..2].iter().filter_map(|name| fs::read(root.join(name)).ok());
    let mut next_lines = || {
        let bytes = files.next().unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        Vec::from_iter(text.trim_start_matches('\u{feff}').lines().map(|line| format!("{line}\n")))
    };
    let (first, mut second) = (next_lines(), next_lines());

    // The last matching rule wins, so an exception in the second file would reveal files that the first one hides.
    let is_copy = first == second;
    second.retain(|line| !is_copy && !line.trim_start().starts_with('!'));
    [first, second].concat().concat()
}

/// Lets the existing images of a root ignore the secrets of the project at this path below it, which is empty for the root itself.
pub(super) fn hide_secrets(root: &Path, project: &str, changes: &mut Changes) -> Result<(), String> {
    let prefix = if project.is_empty() { String::new() } else { format!("/{project}") };
    let lines = format!("{prefix}/secrets\n{prefix}/.env\n");
    let has = |name: &&str| root.join(name).is_file();

    for name in IGNORE_FILES.into_iter().filter(has) {
        changes.edit(&root.join(name), |original| with_missing_lines(original, &lines))?;
    }
    if !has(&".dockerignore") && ["Containerfile", "Dockerfile"].iter().any(has) {
        changes.create(&root.join(".dockerignore"), &lines)?;
    }
    Ok(())
}
