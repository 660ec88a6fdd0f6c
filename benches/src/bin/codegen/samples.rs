//! The sample crates. They form a separate workspace, so that all use the same versions of their dependencies.

use std::{
    env, fs, io,
    path::{self, Path, PathBuf},
    time::SystemTime,
};

use crate::{
    args::Settings,
    cargo::{cargo_command, run},
    failure::Failure,
    framework::Framework,
    service::Method,
    sources,
};

/// The folder of the sample crates.
#[derive(Debug)]
pub(crate) struct Samples {
    folder: PathBuf,
    methods: Vec<Method>,
}

impl Samples {
    /// Writes the sample crates.
    pub(crate) fn write(methods: &[Method], settings: Settings) -> Result<Self, Failure> {
        let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| repository.join("target"), PathBuf::from);
        let folder =
            path::absolute(target.join("codegen")).map_err(|error| Failure::from_io(&target, &error))?;
        let samples = Self { folder, methods: methods.to_vec() };

        let profile = if settings.quick { include_str!("templates/quick_profile.toml") } else { "" };
        samples
            .write_file("Cargo.toml", &format!("{profile}\n{}", include_str!("templates/workspace.toml")))?;
        // Hides the rustfmt settings of parent folders.
        samples.write_file("rustfmt.toml", "")?;
        for framework in Framework::ALL {
            let manifest = framework.manifest(&repository);
            samples.write_file(&format!("{framework}/Cargo.toml"), &manifest)?;
            for (path, text) in sources::source_files(framework, methods) {
                samples.write_file(&format!("{framework}/{path}"), &text)?;
            }
        }
        Ok(samples)
    }

    fn write_file(&self, path: &str, text: &str) -> Result<(), Failure> {
        let path = self.folder.join(path);
        let write = || {
            fs::create_dir_all(path.parent().unwrap_or(&self.folder))?;
            fs::write(&path, text)
        };
        write().map_err(|error| Failure::from_io(&path, &error))
    }

    /// Selects and downloads the dependencies. Later commands work offline.
    pub(crate) fn fetch(&self) -> Result<(), Failure> {
        run(&mut cargo_command(self, ["fetch"]), "fetch the dependencies of the sample crates").map(drop)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns cargo's target folder for a sample crate. Each has its own, so that none finds the dependencies of another.
    pub(crate) fn target_dir(&self, framework: Framework) -> PathBuf {
        self.folder.join("target").join(framework.name())
    }

    /// Returns the path of a sample program. `profile` is the name of the profile's folder.
    pub(crate) fn program_path(&self, framework: Framework, profile: &str) -> PathBuf {
        self.target_dir(framework).join(profile).join(framework.package() + env::consts::EXE_SUFFIX)
    }

    /// Returns the source files of a crate.
    pub(crate) fn source_files(&self, framework: Framework) -> Vec<PathBuf> {
        let paths = sources::source_files(framework, &self.methods).into_iter().map(|(path, _)| path);
        let paths = paths.filter(|path| path.starts_with("src/"));
        paths.map(|path| self.folder.join(framework.name()).join(path)).collect()
    }

    /// Changes a line of the first handler. Each `edit` gives another line.
    pub(crate) fn edit_handler(&self, framework: Framework, edit: usize) -> Result<(), Failure> {
        let (path, text) = sources::edited_file(framework, &self.methods, edit);
        self.write_file(&format!("{framework}/{path}"), &text)
    }

    /// Deletes the results of earlier builds of the crate itself, and keeps those of its dependencies.
    pub(crate) fn forget_crate(&self, framework: Framework) -> Result<(), Failure> {
        remove_folder(&self.target_dir(framework).join("debug/incremental"))?;
        self.touch_sources(framework)
    }

    /// Deletes the results of all earlier builds.
    pub(crate) fn forget_dependencies(&self, framework: Framework) -> Result<(), Failure> {
        remove_folder(&self.target_dir(framework))
    }

    /// Marks the crate as changed, so that cargo compiles it again.
    pub(crate) fn touch_sources(&self, framework: Framework) -> Result<(), Failure> {
        let main = self.folder.join(framework.name()).join("src/main.rs");
        let touched = fs::File::options().append(true).open(&main);
        let touched = touched.and_then(|file| file.set_modified(SystemTime::now()));
        touched.map_err(|error| Failure::from_io(&main, &error))
    }

    /// Returns the version of a dependency from the lock file.
    pub(crate) fn locked_version(&self, dependency: &str) -> Result<String, Failure> {
        let path = self.folder.join("Cargo.lock");
        let lock = fs::read_to_string(&path).map_err(|error| Failure::from_io(&path, &error))?;
        let version = find_locked_version(&lock, dependency).map(str::to_owned);
        version.ok_or_else(|| Failure::from_io(&path, &io::Error::other(format!("no `{dependency}` in it"))))
    }
}

fn remove_folder(path: &Path) -> Result<(), Failure> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::from_io(path, &error)),
        _ => Ok(()),
    }
}

fn find_locked_version<'l>(lock: &'l str, package: &str) -> Option<&'l str> {
    let (_, rest) = lock.split_once(&format!("name = \"{package}\"\nversion = \""))?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_versions_in_the_lock_file() {
        let lock = "[[package]]\nname = \"tonic-build\"\nversion = \"0.1.0\"\n\n[[package]]\nname = \"tonic\"\nversion = \"0.2.0\"\n";
        assert_eq!(find_locked_version(lock, "tonic"), Some("0.2.0"));
        assert_eq!(find_locked_version(lock, "prost"), None);
    }
}
