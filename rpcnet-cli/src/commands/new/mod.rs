//! The command `rpcnet new`.
//!
//! It copies `rpcnet-cli/template`, whose folder `postgres/` has only the files that differ with `--postgres`. The manifests in
//! `examples/template` compile and test both variants.

mod git_url;
mod project;
mod source;
mod template;

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    process::ExitCode,
};

use clap::{ArgGroup, ArgMatches, Command, arg};

use self::{project::Project, source::Source, template::Variant};
use crate::{
    connection::value,
    output::{self, plain, shell_word},
};

const EXAMPLES: &str = "\
The project takes RpcNet from a repository or a folder, because the package `rpcnet` on the registry is a different project.

Examples:
  rpcnet new shop --git https://git.example/rpcnet.git
  rpcnet new services/shop --postgres --git git@git.example:org/rpcnet.git --rev 90640fc8
  rpcnet new shop --path ../rpcnet";

pub(super) fn command() -> Command {
    Command::new("new")
        .about("Writes a project with two services, their tests and their containers")
        .after_help(EXAMPLES)
        .arg(arg!(<NAME> "The folder of the project. Its last part is the name of the package"))
        // The error of clap would quote a further argument, which can be a URL with a token.
        .arg(arg!([SURPLUS] ...).hide(true))
        .arg(arg!(--postgres "Adds tables with migrations, and a web front. The project then needs PostgreSQL"))
        .arg(arg!(--git <URL> "The git repository of RpcNet"))
        .arg(arg!(--rev <COMMIT> "Pins a commit of that repository"))
        .arg(arg!(--tag <TAG> "Pins a tag of that repository"))
        .arg(arg!(--branch <BRANCH> "Uses a branch of that repository"))
        .arg(arg!(--path <FOLDER> "A copy of that repository"))
        .group(ArgGroup::new("source").args(["git", "path"]).required(true))
        .group(ArgGroup::new("revision").args(source::REVISION_KEYS).conflicts_with("path"))
}

pub(super) fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    if arguments.contains_id("SURPLUS") {
        return Err("the command takes one folder; pass a URL with --git".into());
    }

    let typed_folder = value(arguments, "NAME").expect("clap requires the name");
    let project = Project::parse(typed_folder)?;
    let source = Source::new(arguments, &project)?;
    let variant = if arguments.get_flag("postgres") { Variant::Postgres } else { Variant::Default };

    let values = [
        ("name", project.name.clone()),
        ("rpcnet", source.dependency("rpcnet")),
        ("rpcnet-app", source.dependency("rpcnet-app")),
        ("exclusion", source.exclusion()),
    ];
    write_files(&project.folder, template::files(variant, &values))?;

    let (name, folder) = (&project.name, shell_word(typed_folder));
    output::line([match variant {
        Variant::Default => {
            plain(format_args!("wrote the project {name}; start it with: cd {folder} && cargo run"))
        }
        Variant::Postgres => plain(format_args!(
            "wrote the project {name}; it needs a database, so start with: cd {folder} && cat README.md"
        )),
    }]);
    source.print_notes();
    Ok(ExitCode::SUCCESS)
}

fn write_files(folder: &Path, files: Vec<(&str, String)>) -> Result<(), String> {
    let files = Vec::from_iter(files.into_iter().map(|(path, text)| (folder.join(path), text)));

    // First all checks, so that a conflict leaves no half of a project.
    if let Some(path) = files.iter().find_map(|(path, _)| find_conflict(path)) {
        return Err(format!(
            "{} exists, so nothing was written; choose another name, or move it",
            path.display()
        ));
    }

    for (path, text) in &files {
        create(path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    }
    Ok(())
}

/// Returns an existing entry with the path of a new file, or one that is in the place of its folders.
fn find_conflict(file: &Path) -> Option<&Path> {
    file.ancestors().find(|path| path.symlink_metadata().is_ok() && (*path == file || !path.is_dir()))
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create_new(path)?.write_all(text.as_bytes())
}
