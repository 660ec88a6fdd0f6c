//! The values of the template's placeholders.

use std::{collections::BTreeSet, path::Path};

use super::{
    folder, images,
    manifest::{toml_string, with_slashes},
    project::Project,
    source::Source,
    workspace::Workspace,
};

/// Returns each key with its value.
pub(super) fn values(
    project: &Project,
    source: &Source,
    workspace: Option<&Workspace>,
    readme: &str,
) -> Vec<(&'static str, String)> {
    let mut values = vec![
        ("name", project.name.clone()),
        ("rust-version", env!("CARGO_PKG_RUST_VERSION").to_owned()),
        ("readme", readme.to_owned()),
        ("rpcnet", source.dependency("rpcnet", Path::new(""))),
        ("rpcnet-app", source.dependency("rpcnet-app", Path::new(""))),
    ];

    match workspace {
        Some(workspace) => values.extend(member_values(project, source, workspace)),
        None => values.extend([
            ("exclusion", exclusion(project, source)),
            ("target", "target".to_owned()),
            ("packages", String::new()),
        ]),
    }
    values
}

/// Returns a further line for the project's own workspace if its folder has other packages. Cargo would refuse to build them there,
/// and would make those of RpcNet members.
fn exclusion(project: &Project, source: &Source) -> String {
    let mut folders = BTreeSet::from_iter(folder::packages_below(&project.real_folder));
    folders.extend(source.folder(project));

    let inside = folders.iter().filter_map(|folder| folder.strip_prefix(&project.real_folder).ok());
    let entries = Vec::from_iter(inside.map(|folder| toml_string(&with_slashes(folder))));
    if entries.is_empty() { String::new() } else { format!("\nexclude = [{}]", entries.join(", ")) }
}

fn member_values(project: &Project, source: &Source, workspace: &Workspace) -> [(&'static str, String); 9] {
    let (name, root) = (&project.name, workspace.way_to_root());

    let keys = workspace.inherited_keys();
    let mut package = Vec::from_iter(keys.iter().map(|key| format!("{key}.workspace = true")));
    if !keys.contains(&"version") {
        package.insert(0, r#"version = "0.1.0""#.to_owned());
    }

    [
        ("library", project.library()),
        ("package", package.join("\n")),
        ("rpcnet-from-api", source.dependency("rpcnet", Path::new(".."))),
        ("target", format!("{root}/target")),
        ("root", root),
        ("ignored", images::ignored_lines(workspace.root())),
        ("member", workspace.member()),
        // YAML has the same escapes.
        ("containerfile", toml_string(&format!("{}/Containerfile", workspace.member()))),
        ("packages", format!(" -p {name} -p {name}-api")),
    ]
}
