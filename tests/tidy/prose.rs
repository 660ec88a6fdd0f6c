//! Checks that the documents match the repository.

use std::{collections::BTreeSet, fs};

use rpcnet_tests::{resilience, sim};

use crate::files::{assert_no_violations, files_with_extensions, repository_root};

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

/// mdBook renders `README.md` as `index.html`, but does not change the links to it.
#[test]
fn pages_of_the_book_are_not_named_readme() {
    let pages = files_with_extensions(&["md"]).into_iter().map(|file| file.path);
    assert_no_violations(
        "pages named README.md: rename them to `index.md`",
        pages.filter(|path| path.starts_with("book/src/") && path.ends_with("README.md")),
    );
}

/// Returns the word after each occurrence of an option in a document.
fn option_values<'a>(option: &'a str, text: &'a str) -> impl Iterator<Item = &'a str> {
    let is_end = |c: char| !c.is_alphanumeric() && c != '-' && c != '_';
    text.split(option).skip(1).filter_map(move |rest| rest.split(is_end).next())
}

#[test]
fn programs_and_scenarios_in_the_documents_exist() {
    let programs = files_with_extensions(&["rs"]).into_iter().filter_map(|file| {
        let (_, name) = file.path.split_once("/src/bin/")?;
        Some(name.split(['/', '.']).next()?.to_owned())
    });
    let programs: BTreeSet<_> = programs.collect();
    let resilience_scenarios = resilience::SCENARIOS.iter().map(|scenario| scenario.name);
    let scenarios: BTreeSet<_> =
        resilience_scenarios.chain(sim::SCENARIOS.iter().map(|(name, _)| *name)).collect();
    let missing = files_with_extensions(&["md"]).into_iter().flat_map(|file| {
        let missing_programs = option_values("--bin ", &file.text).filter(|name| !programs.contains(*name));
        let missing_scenarios =
            option_values("--scenario ", &file.text).filter(|name| !scenarios.contains(name));
        // Names in capital letters are placeholders.
        let missing =
            missing_programs.chain(missing_scenarios).filter(|name| name.chars().any(char::is_lowercase));
        missing.map(|name| format!("{}: {name}", file.path)).collect::<Vec<_>>()
    });
    assert_no_violations("programs or scenarios that do not exist", missing);
}

#[test]
fn readme_names_the_rust_version_of_the_manifest() {
    let manifest = fs::read_to_string(repository_root().join("Cargo.toml")).unwrap();
    let version =
        manifest.lines().find_map(|line| line.strip_prefix("rust-version = ")).unwrap().trim_matches('"');
    let readme = fs::read_to_string(repository_root().join("README.md")).unwrap();
    assert!(
        readme.contains(&format!("{version} or later")),
        "README.md does not contain \"{version} or later\", the `rust-version` of Cargo.toml"
    );
}

#[test]
fn changelog_starts_with_the_version_of_the_manifest() {
    let manifest = fs::read_to_string(repository_root().join("Cargo.toml")).unwrap();
    let version =
        manifest.lines().find_map(|line| line.strip_prefix("version = ")).unwrap().trim_matches('"');
    let changelog = fs::read_to_string(repository_root().join("CHANGELOG.md")).unwrap();
    let newest = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## "))
        .find(|name| *name != "Unreleased")
        .unwrap();
    assert!(
        newest.starts_with(version),
        "CHANGELOG.md starts with {newest}, but Cargo.toml has version {version}"
    );
}

#[test]
fn every_dependency_has_a_comment() {
    let manifest = fs::read_to_string(repository_root().join("Cargo.toml")).unwrap();
    let section = manifest.split("[workspace.dependencies]").nth(1).unwrap().split("\n[").next().unwrap();
    let is_own_crate = |line: &str| line.starts_with("rpcnet");
    let mut has_comment = false;
    let mut without_comment = Vec::new();
    for line in section.lines() {
        if line.is_empty() {
            has_comment = false;
        } else if line.starts_with('#') {
            has_comment = true;
        } else if !has_comment && !is_own_crate(line) {
            without_comment.push(line.to_owned());
        }
    }
    assert_no_violations("dependencies without a comment above them", without_comment);
}

#[test]
fn diagrams_are_used_accessible_and_follow_the_theme() {
    let pages: String = files_with_extensions(&["md"]).into_iter().map(|file| file.text).collect();
    let mut count = 0;
    let violations = files_with_extensions(&["svg"])
        .into_iter()
        .filter(|file| file.path.contains("/diagrams/"))
        .filter(|file| {
            count += 1;
            let name = file.path.rsplit('/').next().unwrap_or_default();
            let is_included = pages.contains(&format!("diagrams/{name})"));
            let has_parts = ["<title", "<desc", "currentColor"].iter().all(|part| file.text.contains(part));
            // A fixed colour is hard to see in the light or in the dark theme.
            let has_fixed_colour = file.text.contains("=\"#") || file.text.contains("=\"rgb");
            !is_included || !has_parts || has_fixed_colour
        });
    assert_no_violations(
        "diagrams that no page includes, without <title>, <desc> or currentColor, or with a fixed colour",
        violations.map(|file| file.path).collect::<Vec<_>>(),
    );
    assert!(count >= 3, "only {count} diagrams found");
}
