//! The command `rpcnet new`.
//!
//! It copies `rpcnet-cli/template`, whose folder `postgres/` has only the files that differ with `--postgres`. The manifests in
//! `examples/template` compile and test both variants.

mod changes;
mod folder;
mod git_url;
mod images;
mod manifest;
mod project;
mod source;
mod template;
mod values;
mod workspace;

use std::process::ExitCode;

use clap::{ArgGroup, ArgMatches, Command, arg};

use self::{changes::Changes, project::Project, source::Source, template::Variant, workspace::Workspace};
use crate::{
    connection::value,
    output::{self, plain, shell_word},
};

const EXAMPLES: &str = "\
The project takes RpcNet from a repository or a folder, because the package `rpcnet` on the registry is a different project.
Inside of a cargo workspace, it becomes a member.

Examples:
  rpcnet new shop --git https://git.example/rpcnet.git
  rpcnet new services/shop --postgres --git git@git.example:org/rpcnet.git --rev 90640fc8
  rpcnet new . --name shop --path ../rpcnet";

pub(super) fn command() -> Command {
    Command::new("new")
        .about("Writes a project with two services, their tests and their containers")
        .after_help(EXAMPLES)
        .arg(arg!(<FOLDER> "The folder of the project, which can exist"))
        // The error of clap would quote a further argument, which can be a URL with a token.
        .arg(arg!([SURPLUS] ...).hide(true))
        .arg(arg!(--name <NAME> "The name of the package. Default: that of the folder"))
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

    let typed_folder = value(arguments, "FOLDER").expect("clap requires the folder");
    let project = Project::parse(typed_folder, value(arguments, "name"))?;
    let source = Source::new(arguments, &project)?;
    let (mut workspace, excluding) = Workspace::find(&project)?;

    let variant = Variant {
        has_postgres: arguments.get_flag("postgres"),
        is_member: workspace.is_some(),
        inherits_lints: workspace.as_ref().is_some_and(Workspace::has_lints),
    };
    let readme = folder::readme_name(&project.folder);
    let files =
        template::files(variant, readme, &values::values(&project, &source, workspace.as_ref(), readme));
    write(&project, &source, variant, workspace.as_mut(), &excluding, &files)
        .map_err(|error| format!("nothing was written: {error}"))?;

    let (name, folder) = (&project.name, shell_word(typed_folder));
    output::line([plain(if variant.has_postgres {
        format!("wrote the project {name}; it needs a database, so start with: cd {folder} && cat {readme}")
    } else {
        format!("wrote the project {name}; start it with: cd {folder} && cargo run")
    })]);

    if readme != folder::README {
        output::note(format_args!("the folder has a {}, so the project's is {readme}", folder::README));
    }
    if let Some(workspace) = workspace {
        workspace.print_notes();
    }
    source.print_notes();
    Ok(ExitCode::SUCCESS)
}

fn write(
    project: &Project,
    source: &Source,
    variant: Variant,
    workspace: Option<&mut Workspace>,
    excluding: &[Workspace],
    files: &[(&str, String)],
) -> Result<(), String> {
    if let Some(workspace) = &workspace {
        workspace.check_names(project)?;
        if variant.has_postgres {
            workspace.check_room_for_sqlx()?;
        }
    }

    // A pattern of members can match a new folder above an excluded project, and no workspace can exclude a package below a member.
    let mut neighbours = folder::packages_below(&project.real_folder);
    neighbours.extend(excluding.iter().map(|other| other.root().to_owned()));
    neighbours.retain(|folder| workspace::check_readable(folder).is_ok());

    let mut changes = Changes::default();
    images::hide_secrets(&project.folder, "", &mut changes)?;
    folder::write(&project.folder, files, &mut changes)?;
    for above in workspace.as_deref().into_iter().chain(excluding) {
        images::hide_secrets(above.root(), &above.member(), &mut changes)?;
    }
    if let Some(workspace) = workspace {
        workspace.add(source.folder(project).as_deref(), &mut changes)?;
    }
    neighbours.iter().try_for_each(|folder| workspace::check_readable(folder))?;

    changes.keep();
    Ok(())
}
