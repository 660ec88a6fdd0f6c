//! The imports that the examples of a guide page need. They follow its first example, and `just bless` updates them.
//!
//! They are those imports of the compiled source files that the shown sections use, and that the page does not show yet. The prelude
//! of `rpcnet-app` replaces the items that it has.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::{Item, UseTree};

use super::{
    includes::{included_text, source_of},
    preludes::{AppPrelude, PAGES_WITHOUT_APP},
};

/// The starts of the paths of the pages that list their imports.
const PAGES_WITH_IMPORTS: [&str; 5] = [
    "book/src/service/",
    "book/src/cluster/",
    "book/src/concepts/",
    "book/src/operations/",
    "book/src/reference/alternatives.md",
];

pub(super) const SUMMARY: &str = "<details><summary>Imports for the examples on this page</summary>";
const END: &str = "</details>\n";

/// The paths for a program that depends only on `rpcnet` and `rpcnet-app`.
const REEXPORTS: [(&str, &str); 3] = [
    ("rpcnet_cluster", "rpcnet_app::cluster"),
    ("rpcnet_http", "rpcnet_app::http"),
    ("rpcnet_postgres", "rpcnet_app::postgres"),
];

/// Imports that code uses without their name, with the methods and items that need them.
const UNNAMED_USES: [(&str, &[&str]); 8] = [
    ("AsyncReadExt", &[".read", ".read_buf"]),
    ("AsyncWriteExt", &[".write_all"]),
    ("HttpExt", &[".http"]),
    ("Instrument", &[".instrument"]),
    ("ReadableTable", &[".open_table"]),
    ("StreamExt", &[".filter_map"]),
    ("TracerProvider", &[".tracer"]),
    ("testkit", &["TestCluster", "for_each_seed"]),
];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    pub(super) module: String,
    /// A name, a name with its alias, or `*`.
    pub(super) item: String,
}

impl Import {
    fn is_used_by(&self, names: &BTreeSet<String>) -> bool {
        let module = self.module.rsplit("::").next().unwrap_or_default();
        let name = match self.item.as_str() {
            "*" if module == "prelude" => return true,
            "*" | "self" => module,
            item => item.trim_end_matches(" as _").rsplit(' ').next().unwrap_or_default(),
        };

        let unnamed = UNNAMED_USES.iter().filter(|(import, _)| *import == name).flat_map(|(_, uses)| *uses);
        unnamed.chain([&name]).any(|used| names.contains(*used))
    }
}

/// Returns the page without its list of imports.
fn without_imports(page: &str) -> String {
    let parts = page
        .split_once(&format!("\n{SUMMARY}"))
        .and_then(|(before, rest)| Some([before, rest.split_once(END)?.1]));
    parts.map_or_else(|| page.to_owned(), |parts| parts.concat())
}

/// Returns the text of the page with its current list of imports.
pub(super) fn with_current_imports(path: &str, page: &str) -> Result<String, String> {
    let mut text = without_imports(page);
    if !PAGES_WITH_IMPORTS.iter().any(|start| path.starts_with(start)) {
        return Ok(text);
    }

    let imports = missing_imports(path, &text)?;
    if let Some(at) = end_of_first_example(&text).filter(|_| !imports.is_empty()) {
        text.insert_str(at, &format!("\n{SUMMARY}\n\n```rust\n{}```\n\n{END}", use_lines(&imports)));
    }
    Ok(text)
}

fn end_of_first_example(page: &str) -> Option<usize> {
    const FENCE: &str = "\n```\n";

    let start = page.find("\n```rust")?;
    Some(start + page[start..].find(FENCE)? + FENCE.len())
}

fn missing_imports(path: &str, page: &str) -> Result<BTreeSet<Import>, String> {
    let tokens_of = |source: &str| {
        included_text(source)?.parse::<TokenStream>().map_err(|error| format!("{source}: {error}"))
    };

    let mut needed = BTreeSet::new();
    let mut shown = BTreeSet::new();
    for source in page.lines().filter_map(source_of) {
        let Some((file, _)) = source.split_once(".rs#") else { continue };
        let section = tokens_of(source)?;

        needed.extend(used_imports(tokens_of(&format!("{file}.rs"))?, section.clone()));
        shown.extend(imports_of(section));
    }

    if PAGES_WITHOUT_APP.contains(&path) {
        // Some of its sections come from a file that also has an example with `App`.
        needed.remove(&AppPrelude::import());
    } else {
        let prelude = AppPrelude::read();
        let shorten = |import| if prelude.replaces(&import) { AppPrelude::import() } else { import };
        needed = needed.into_iter().map(shorten).collect();
    }

    needed.retain(|import| !shown.contains(import));
    Ok(needed)
}

fn used_imports(file: TokenStream, section: TokenStream) -> impl Iterator<Item = Import> {
    let names = names_in(section);
    imports_of(file).into_iter().filter(move |import| import.is_used_by(&names))
}

/// Returns the imports from other crates at the top level of `code`, which need not be a whole file.
pub(super) fn imports_of(code: TokenStream) -> Vec<Import> {
    let tokens: Vec<_> = code.into_iter().collect();
    let statements =
        tokens.split_inclusive(|token| matches!(token, TokenTree::Punct(end) if end.as_char() == ';'));

    let mut imports = Vec::new();
    for statement in statements {
        let from_use =
            statement.iter().skip_while(|token| !matches!(token, TokenTree::Ident(word) if word == "use"));
        if let Ok(Item::Use(item)) = syn::parse2(from_use.cloned().collect()) {
            imports.extend(flatten("", &item.tree));
        }
    }
    imports
}

fn flatten(module: &str, tree: &UseTree) -> Vec<Import> {
    let item = match tree {
        UseTree::Path(path) if module.is_empty() => {
            let root = path.ident.to_string();
            if ["crate", "self", "super"].contains(&root.as_str()) {
                return Vec::new();
            }

            let reexport = REEXPORTS.iter().find(|(name, _)| *name == root);
            return flatten(reexport.map_or(&root, |(_, path)| path), &path.tree);
        }
        UseTree::Path(path) => return flatten(&format!("{module}::{}", path.ident), &path.tree),
        UseTree::Group(group) => return group.items.iter().flat_map(|tree| flatten(module, tree)).collect(),
        UseTree::Name(name) => name.ident.to_string(),
        UseTree::Rename(rename) => format!("{} as {}", rename.ident, rename.rename),
        UseTree::Glob(_) => "*".to_owned(),
    };
    vec![Import { module: module.to_owned(), item }]
}

/// Returns the first name of each path, and each method or field with its dot.
fn names_in(code: TokenStream) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut punctuation = String::new();
    for token in code {
        match token {
            TokenTree::Punct(sign) => {
                punctuation.push(sign.as_char());
                continue;
            }
            TokenTree::Group(group) => names.extend(names_in(group.stream())),
            TokenTree::Ident(name) if !punctuation.ends_with("::") => {
                let is_member = punctuation.ends_with('.') && !punctuation.ends_with("..");
                names.insert(if is_member { format!(".{name}") } else { name.to_string() });
            }
            _ => {}
        }
        punctuation.clear();
    }
    names
}

/// Returns one `use` line per module.
fn use_lines(imports: &BTreeSet<Import>) -> String {
    let mut modules = BTreeMap::<&str, Vec<&str>>::new();
    for import in imports {
        modules.entry(&import.module).or_default().push(&import.item);
    }

    let lines = modules.iter().map(|(module, items)| match items[..] {
        ["self"] => format!("use {module};\n"),
        [item] => format!("use {module}::{item};\n"),
        _ => format!("use {module}::{{{}}};\n", items.join(", ")),
    });
    lines.collect()
}

#[test]
fn lists_only_the_imports_that_a_section_uses() {
    let file = "use std::{io::{self, Error}, sync::Arc, time::{Duration, Instant}};
        use rpcnet_cluster::Selector;
        use tokio::{io::{AsyncReadExt, AsyncWriteExt as _}, time::timeout};
        use crate::Orders;";
    let section = "fn save(orders: Orders, to: Selector, at: Instant) -> io::Error { // Without an Arc.
        file.timeout(..Duration::MAX).write_all(orders) }";

    let imports = used_imports(file.parse().unwrap(), section.parse().unwrap()).collect();

    assert_eq!(
        use_lines(&imports),
        "use rpcnet_app::cluster::Selector;\nuse std::io;\nuse std::time::{Duration, Instant};\nuse tokio::io::AsyncWriteExt as _;\n"
    );
}
