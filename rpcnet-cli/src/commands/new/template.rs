//! The files of a new project.
//!
//! A file can have `{{KEY}}`, and sections between the lines `{{if CONDITION}}`, `{{else}}` and `{{end}}`. In a Rust
//! file, such lines start with `//>`, so that `examples/template` compiles it as it is.

use super::folder::README;

#[derive(Clone, Copy)]
pub(super) struct Variant {
    pub(super) has_postgres: bool,
    /// Whether the project is a member of an existing workspace, and not the root of its own.
    pub(super) is_member: bool,
    pub(super) inherits_lints: bool,
}

/// The path of a file in the project, and its template.
type File = (&'static str, &'static str);

macro_rules! template {
    ($path:literal) => {
        template!($path, $path)
    };
    ($path:literal in $folder:literal) => {
        template!($path, concat!($folder, "/", $path))
    };
    ($path:expr, $source:expr) => {
        ($path, include_str!(concat!("../../../template/", $source)))
    };
}

const SHARED_FILES: &[File] = &[
    template!(".gitignore", "ignore.in"),
    template!("Cargo.toml", "Cargo.toml.in"),
    template!("Containerfile"),
    template!(README, "README.md.in"),
    template!("api/Cargo.toml", "api/Cargo.toml.in"),
    template!("api/schema.json"),
    template!("api/src/lib.rs"),
    template!("compose.yaml", "compose.yaml.in"),
    template!("rustfmt.toml"),
    template!("src/access.rs"),
    template!("src/catalog.rs"),
    template!("src/main.rs"),
    template!("src/payment.rs"),
];

const ROOT_FILES: &[File] = &[template!(".dockerignore", "ignore.in")];

/// The context of a member's image is the workspace. That can lack a `.dockerignore`, so the project has one of its own.
const MEMBER_FILES: &[File] = &[template!("Containerfile.dockerignore")];

const DEFAULT_FILES: &[File] = &[
    template!("src/cards.rs"),
    template!("src/lib.rs"),
    template!("src/orders.rs"),
    template!("tests/orders.rs"),
];

const POSTGRES_FILES: &[File] = &[
    template!("build.rs" in "postgres"),
    template!("migrations/0001_orders.sql" in "postgres"),
    template!("migrations/0002_simulated_charges.sql" in "postgres"),
    template!("src/cards.rs" in "postgres"),
    template!("src/lib.rs" in "postgres"),
    template!("src/orders.rs" in "postgres"),
    template!("src/web.rs" in "postgres"),
    template!("tests/database/mod.rs" in "postgres"),
    template!("tests/orders.rs" in "postgres"),
];

/// The starts of the lines that only this repository needs: the paths of shared modules, and the sections that the book shows.
const INTERNAL_LINES: [&str; 2] = ["#[path = ", "// ANCHOR"];

/// Returns the path and the text of each file.
pub(super) fn files(
    variant: Variant,
    readme: &'static str,
    values: &[(&str, String)],
) -> Vec<(&'static str, String)> {
    let store_files = if variant.has_postgres { POSTGRES_FILES } else { DEFAULT_FILES };
    let place_files = if variant.is_member { MEMBER_FILES } else { ROOT_FILES };

    let files = [SHARED_FILES, store_files, place_files].concat().into_iter();
    let files = files.map(|(path, text)| (if path == README { readme } else { path }, text));
    files.map(|(path, text)| (path, fill(&select_lines(text, variant), values))).collect()
}

fn select_lines(text: &str, variant: Variant) -> String {
    let mut selected = String::new();
    let mut is_selected = true;

    for line in text.lines() {
        let line = line.strip_prefix("//>").map_or(line, str::trim_start);
        match line {
            "{{if postgres}}" => is_selected = variant.has_postgres,
            "{{if member}}" => is_selected = variant.is_member,
            "{{if root}}" => is_selected = !variant.is_member,
            "{{if lints}}" => is_selected = variant.inherits_lints,
            "{{else}}" => is_selected = !is_selected,
            "{{end}}" => is_selected = true,
            _ if INTERNAL_LINES.iter().any(|start| line.starts_with(start)) => {}
            _ if is_selected => selected.extend([line, "\n"]),
            _ => {}
        }
    }
    selected
}

/// Replaces each known `{{key}}` in one pass, so that a value can contain such a text.
fn fill(text: &str, values: &[(&str, String)]) -> String {
    let mut parts = text.split("{{");
    let mut filled = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let known = values
            .iter()
            .find_map(|(key, value)| Some([value.as_str(), part.strip_prefix(key)?.strip_prefix("}}")?]));
        filled.extend(known.unwrap_or(["{{", part]));
    }
    filled
}
