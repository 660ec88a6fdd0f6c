//! Checks that the pages and programs that the documents name exist.

use std::{collections::BTreeSet, fs};

use rpcnet_tests::repository::{
    assert_no_violations, files_with_extensions, option_values, read_file, repository_root,
    unknown_values_in_docs,
};

/// Returns the anchor that mdBook and GitHub generate for a heading.
fn heading_anchor(heading: &str) -> String {
    let characters = heading.trim().chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | ' '));
    characters.map(|c| if c == ' ' { '-' } else { c }).collect::<String>().to_lowercase()
}

fn has_anchor(text: &str, anchor: &str) -> bool {
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    headings.map(|rest| rest.trim_start_matches('#')).any(|heading| heading_anchor(heading) == anchor)
}

#[test]
fn links_between_documents_are_valid() {
    let broken_links = files_with_extensions(&["md"]).into_iter().flat_map(|file| {
        let folder = repository_root().join(&file.path).parent().unwrap().to_owned();
        let links =
            file.text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).map(str::to_owned);
        let is_valid = |link: &String| {
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { repository_root().join(&file.path) } else { folder.join(path) };
            let target_has = |anchor| fs::read_to_string(&target).is_ok_and(|text| has_anchor(&text, anchor));
            target.exists() && (anchor.is_empty() || target_has(anchor))
        };
        let broken = links.filter(|link| !link.contains("://") && !link.contains(' ') && !is_valid(link));
        broken.map(|link| format!("{}: {link}", file.path)).collect::<Vec<_>>()
    });
    assert_no_violations("broken links", broken_links);
}

#[test]
fn programs_in_the_documents_exist() {
    let programs = files_with_extensions(&["rs"]).into_iter().filter_map(|file| {
        let (_, name) = file.path.split_once("/src/bin/")?;
        Some(name.split(['/', '.']).next()?.to_owned())
    });
    let programs: BTreeSet<_> = programs.collect();

    let missing = unknown_values_in_docs("--bin ", |name| programs.contains(name));
    assert_no_violations("programs that do not exist", missing);
}

#[test]
fn the_readme_of_the_examples_lists_every_program() {
    let readme = read_file("examples/README.md");

    for entry in fs::read_dir(repository_root().join("examples/src/bin")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy();
        assert!(readme.contains(&format!("--bin {name}`")), "{name} is not in the list");
    }
}

#[test]
fn commands_enable_the_feature_that_their_example_needs() {
    let manifest = read_file("examples/Cargo.toml");
    let required_feature = |name: &str| {
        let (_, rest) = manifest.split_once(&format!("[[bin]]\nname = \"{name}\"\n"))?;
        option_values("required-features = [\"", rest.split("\n\n").next()?).next()
    };

    let mut wrong = Vec::new();
    for file in files_with_extensions(&["md"]) {
        let commands =
            file.text.split("-p rpcnet-examples").skip(1).filter_map(|rest| rest.split(['`', '\n']).next());

        for command in commands {
            let required = option_values("--bin ", command).find_map(required_feature);
            if let Some(feature) = required
                .filter(|feature| !option_values("--features ", command).any(|given| given == *feature))
            {
                wrong.push(format!("{}:{command} needs `--features {feature}`", file.path));
            }
        }
    }
    assert_no_violations("commands that cargo rejects", wrong);
}

#[test]
fn the_table_for_contributors_has_exactly_the_stages_outside_of_the_gate() {
    let script = read_file(".ci/run");
    let (_, list) = script.split_once("\nlong_stages=(").unwrap();
    let stages = BTreeSet::from_iter(list.split_once(')').unwrap().0.split_whitespace());

    let guide = read_file("CONTRIBUTING.md");
    let rows = guide.lines().skip_while(|line| !line.starts_with("| after a change of"));
    let cells = rows.take_while(|line| !line.is_empty()).flat_map(|row| row.split('|').skip(2));

    assert_eq!(BTreeSet::from_iter(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2))), stages);
}

#[test]
fn the_paths_in_the_table_for_contributors_exist() {
    let guide = read_file("CONTRIBUTING.md");
    let rows = guide.lines().skip_while(|line| !line.starts_with("| after a change of"));
    let cells = rows.take_while(|line| !line.is_empty()).filter_map(|row| row.split('|').nth(1));
    let entries = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));

    let mut paths = Vec::new();
    for entry in entries.filter(|entry| *entry != "#[cfg]") {
        let entry = entry.trim_start_matches("**/");
        let (folder, names) = entry.split_once('{').unwrap_or((entry, ""));
        paths.extend(names.trim_end_matches('}').split(',').map(|name| format!("{folder}{name}")));
    }

    paths.retain(|path| !repository_root().join(path).exists());
    assert_no_violations("paths that `.ci/run changed` cannot match", paths);
}
