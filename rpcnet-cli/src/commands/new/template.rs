//! The files of a new project.
//!
//! Rust files have no placeholders, so `examples/template` compiles them as they are. The other files can have `{{KEY}}`, and sections
//! between the lines `{{if postgres}}`, `{{else}}` and `{{end}}`.

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Variant {
    Default,
    Postgres,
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
    ($path:literal, $source:expr) => {
        ($path, include_str!(concat!("../../../template/", $source)))
    };
}

const SHARED_FILES: &[File] = &[
    template!(".dockerignore", "ignore.in"),
    template!(".gitignore", "ignore.in"),
    template!("Cargo.toml", "Cargo.toml.in"),
    template!("Containerfile"),
    template!("README.md", "README.md.in"),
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
pub(super) fn files(variant: Variant, values: &[(&str, String)]) -> Vec<(&'static str, String)> {
    let own_files = match variant {
        Variant::Default => DEFAULT_FILES,
        Variant::Postgres => POSTGRES_FILES,
    };

    let files = SHARED_FILES.iter().chain(own_files);
    files.map(|(path, text)| (*path, fill(&select_lines(text, variant), values))).collect()
}

fn select_lines(text: &str, variant: Variant) -> String {
    let mut selected = String::new();
    let mut is_selected = true;

    for line in text.lines() {
        match line {
            "{{if postgres}}" => is_selected = variant == Variant::Postgres,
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
