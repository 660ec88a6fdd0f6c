//! The folder and the name of a new project.

use std::{
    borrow::Cow,
    ffi::OsStr,
    io,
    path::{self, Component, Path, PathBuf},
};

/// The folders beside a program in cargo's build folder, and the packages that it needs most. Each other name compiles, also that of a
/// dependency, because the name of the library always ends with `services`.
const RESERVED_NAMES: [&str; 8] =
    ["build", "deps", "examples", "incremental", "rpcnet", "rpcnet-app", "serde", "tokio"];

/// Compose appends a service and a number, and the result must fit into the 63 bytes of a DNS label.
const NAME_BYTES_MAX: usize = 40;

const NO_NAME: &str = "the path must end with the name of the project, such as `web-shop`";

pub(super) struct Project {
    /// The folder as it was typed.
    pub(super) folder: PathBuf,
    /// The absolute path without links, as cargo sees it when it runs in the folder.
    pub(super) real_folder: PathBuf,
    pub(super) name: String,
}

impl Project {
    /// Accepts a path such as `shop`, `services/shop/` or `.`. Its last part is the default of the name.
    pub(super) fn parse(text: &str, name: Option<&str>) -> Result<Self, String> {
        // Cargo puts the build folder into a search path. The text can be a URL with a token, so the error does not quote it.
        if text.contains("://") || (cfg!(unix) && text.contains(':')) {
            return Err("cargo cannot run a program in a folder with `:`; name a folder such as `web-shop`, and pass a URL with --git".into());
        }

        let Ok(absolute) = path::absolute(text) else { return Err(NO_NAME.into()) };
        let name = name.map(Cow::from).or_else(|| absolute.file_name().map(OsStr::to_string_lossy));
        let Some(name) = name else { return Err(NO_NAME.into()) };

        if name.contains(':') {
            return Err("--name needs a name such as `web-shop`; pass a URL with --git".into());
        }
        check_name(&name)
            .map_err(|problem| format!("invalid name `{name}`: {problem}; --name sets the name"))?;

        Ok(Self { folder: text.into(), real_folder: resolve_links(&absolute), name: name.into_owned() })
    }

    /// Returns the name of the library in a workspace, where `services` could collide with another member.
    pub(super) fn library(&self) -> String {
        format!("{}_services", self.name.replace('-', "_"))
    }

    /// Converts a path of the manifest to an absolute one. Like cargo, it follows no link.
    pub(super) fn resolve(&self, path: &Path) -> PathBuf {
        let mut resolved = PathBuf::new();
        for part in self.real_folder.join(path).components() {
            push(&mut resolved, part);
        }
        resolved
    }

    /// Converts a path that starts in the current folder to one for the manifest.
    pub(super) fn locate(&self, path: &Path) -> io::Result<PathBuf> {
        // `absolute` rejects an empty path.
        let absolute = path::absolute(Path::new(".").join(path))?;
        if let Ok(inside) = absolute.strip_prefix(path::absolute(&self.folder)?) {
            return Ok(inside.to_owned());
        }

        let parts = PathBuf::from_iter(self.folder.components().filter(|part| *part != Component::CurDir));
        let is_below = parts.components().all(|part| matches!(part, Component::Normal(_)));

        // Behind a link, `..` does not lead back.
        if !is_below || parts.ancestors().any(Path::is_symlink) {
            return Ok(absolute);
        }
        // `join` keeps an absolute path.
        Ok(PathBuf::from_iter(parts.iter().map(|_| "..")).join(path))
    }
}

/// Like [`Path::canonicalize`], but the last parts need not exist.
fn resolve_links(absolute: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in absolute.components() {
        push(&mut resolved, part);
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

fn push(path: &mut PathBuf, part: Component<'_>) {
    match part {
        Component::ParentDir => _ = path.pop(),
        _ => path.push(part),
    }
}

/// Accepts the names that are valid for a folder, a package, a Compose project and an image.
fn check_name(name: &str) -> Result<(), String> {
    let is_word =
        |word: &str| !word.is_empty() && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'));
    let is_valid = name.starts_with(char::is_alphabetic) && name.split(['-', '_']).all(is_word);

    if !is_valid || name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "it names a package and an image; use up to {NAME_BYTES_MAX} of a-z and 0-9, with a letter first and `-` or `_` \
             between words, such as `web-shop`"
        ));
    }
    if RESERVED_NAMES.contains(&name) {
        return Err(format!("cargo or a dependency uses this name; choose one such as `my-{name}`"));
    }
    Ok(())
}
