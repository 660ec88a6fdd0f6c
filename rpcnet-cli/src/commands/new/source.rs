//! The place from which a new project takes RpcNet.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use rpcnet::workspace::text::{is_blank, unquote};

use super::{git_url::GitUrl, manifest::toml_string, project::Project};
use crate::{connection::value, output};

/// The flags that select a revision, which are also its keys in a manifest.
pub(super) const REVISION_KEYS: [&str; 3] = ["rev", "tag", "branch"];

pub(super) enum Source {
    Git {
        url: GitUrl,
        /// One of [`REVISION_KEYS`], and its value.
        revision: Option<(&'static str, String)>,
    },
    /// The top folder of the repository, as seen from the project.
    Folder(PathBuf),
}

impl Source {
    pub(super) fn new(arguments: &ArgMatches, project: &Project) -> Result<Self, String> {
        if let Some(address) = value(arguments, "git") {
            return Ok(Self::Git { url: GitUrl::parse(address)?, revision: revision(arguments)? });
        }

        let text = value(arguments, "path").expect("clap requires a source");
        let has_package = |package: &str| Path::new(text).join(package).join("Cargo.toml").is_file();

        match ["rpcnet", "rpcnet-app"].into_iter().find(|package| !has_package(package)) {
            None => project
                .locate(Path::new(text))
                .map(Self::Folder)
                .map_err(|error| format!("cannot read the current folder: {error}")),
            Some(_) if text.contains("://") => Err("--path needs a folder; for a URL, use --git".into()),
            Some(package) => Err(format!(
                "the folder of --path has no {package}/Cargo.toml; set it to the top folder of RpcNet's repository"
            )),
        }
    }

    /// Returns the keys of the dependency on one of RpcNet's packages. `way_to_project` leads from the manifest to the project.
    pub(super) fn dependency(&self, package: &str, way_to_project: &Path) -> String {
        match self {
            Self::Git { url, revision: None } => format!("git = {}", toml_string(url.as_str())),
            Self::Git { url, revision: Some((key, name)) } => {
                format!("git = {}, {key} = {}", toml_string(url.as_str()), toml_string(name))
            }
            Self::Folder(folder) => {
                format!(
                    "path = {}",
                    toml_string(&way_to_project.join(folder).join(package).to_string_lossy())
                )
            }
        }
    }

    /// Returns the absolute path of `--path`.
    pub(super) fn folder(&self, project: &Project) -> Option<PathBuf> {
        match self {
            Self::Git { .. } => None,
            Self::Folder(folder) => Some(project.resolve(folder)),
        }
    }

    pub(super) fn print_notes(&self) {
        if let Self::Git { url, .. } = self
            && url.may_have_login()
        {
            output::note(
                "the path of the URL has an `@`; if a password or a token stands before it, remove it from Cargo.toml before you \
                 commit, and give it to a credential helper of git",
            );
        }

        if let Self::Git { url, .. } = self
            && url.is_shortened
        {
            output::note(
                "Cargo.toml has only the host and the path, because the rest of the URL can be a secret; give a login to a credential \
                 helper of git, and a commit to --rev",
            );
        }

        if let Self::Git { url, .. } = self
            && url.was_relative
        {
            output::note(
                "Cargo.toml has `ssh://HOST/PATH`, as hosting services expect it; on a plain SSH server, add `/~` before a path in the \
                 home folder; for an alias of SSH, set CARGO_NET_GIT_FETCH_WITH_CLI=true",
            );
        }

        if !matches!(self, Self::Git { url, .. } if url.works_in_container()) {
            output::note(
                "the build of a container has neither your folders nor your SSH keys; for it, put an HTTPS URL into Cargo.toml",
            );
        }
    }
}

fn revision(arguments: &ArgMatches) -> Result<Option<(&'static str, String)>, String> {
    let given = REVISION_KEYS.into_iter().find_map(|key| Some((key, unquote(value(arguments, key)?))));
    let Some((key, name)) = given else { return Ok(None) };

    // Git allows no `:` in a name, so this also keeps a URL out of the manifest.
    if name.is_empty() || name.contains(is_blank) || name.contains(':') {
        return Err(format!(
            "--{key} needs a name without white space and `:`, as `git log --decorate` shows it"
        ));
    }
    Ok(Some((key, name.to_owned())))
}
