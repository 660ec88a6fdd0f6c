//! Checks that the top-level modules of each published crate form no cycle, and neither do the files of `dispatch/`, `idempotency/` and
//! `server/`.
//!
//! A module uses another one if it contains a path that leads there through `crate` or `super`: in an import, in code or in a
//! macro, directly or through a re-export of the crate root. Comments and code under `#[cfg(test)]` do not count.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use rpcnet_tests::repository::{assert_no_violations, files_with_extensions, repository_root};

const CRATE_ROOTS: &[&str] = &[
    "rpcnet/src/lib.rs",
    "rpcnet-app/src/lib.rs",
    "rpcnet-cli/src/main.rs",
    "rpcnet-cluster/src/lib.rs",
    "rpcnet-http/src/lib.rs",
    "rpcnet-macros/src/lib.rs",
    "rpcnet-postgres/src/lib.rs",
];

#[test]
fn top_level_modules_form_no_cycle() {
    let repository = repository_root();
    let read = |file: &str| fs::read_to_string(repository.join(file)).ok();

    let cycles: Vec<_> = CRATE_ROOTS.iter().flat_map(|root| Crate::read(root, &read).cycles()).collect();
    assert!(
        cycles.is_empty(),
        "modules use each other; move what they share into a lower module:\n\n{}",
        cycles.join("\n\n")
    );
}

#[test]
fn the_files_of_dispatch_form_no_cycle() {
    let repository = repository_root();
    let read = |file: &str| fs::read_to_string(repository.join(file)).ok();

    let graph = Crate::read("rpcnet-cluster/src/lib.rs", &read).file_graph("dispatch");
    assert_no_violations("files that use each other", cycles_of(&graph));
}

#[test]
fn the_files_of_idempotency_form_no_cycle_and_use_only_lower_floors() {
    let repository = repository_root();
    let read = |file: &str| fs::read_to_string(repository.join(file)).ok();

    let graph = Crate::read("rpcnet/src/lib.rs", &read).file_graph("idempotency");
    assert_no_violations("files that use each other", cycles_of(&graph));

    let floors = ["values", "interface", "backends", "request", "handover", "cache.rs", "store", "mod.rs"];
    assert_no_violations("uses of a higher floor", upward_uses(&graph, "rpcnet/src/idempotency/", &floors));
}

#[test]
fn the_files_of_the_server_form_no_cycle_and_use_only_lower_floors() {
    const FOLDER: &str = "rpcnet/src/server/";
    let repository = repository_root();
    let read = |file: &str| fs::read_to_string(repository.join(file)).ok();

    // The files of `admission/` are one unit: a permit holds its admission as a guard holds its lock, and the admission holds the
    // permits of streams.
    let mut graph = Crate::read("rpcnet/src/lib.rs", &read).file_graph("server");
    merge_folder(&mut graph, "rpcnet/src/server/admission/");
    assert_no_violations("files that use each other", cycles_of(&graph));

    // The table lists the floors from the top.
    let header = read("rpcnet/src/server/mod.rs").unwrap();
    let (_, table) = header.split_once("//! | floor |").unwrap();
    let rows = table.lines().skip(2).map_while(|line| line.split('|').nth(1));
    let mut floors = Vec::from_iter(rows.flat_map(|parts| parts.split(['`', ',', ' ', '/'])));
    floors.retain(|part| !part.is_empty());
    floors.reverse();
    floors.push("mod.rs");

    assert!(graph.contains_key("rpcnet/src/server/dispatcher/queue.rs"));
    assert_no_violations("uses of a higher floor", upward_uses(&graph, FOLDER, &floors));
}

#[test]
fn finds_a_cycle_through_a_merged_folder_and_a_use_of_a_higher_floor() {
    let graph_of = |uses: &[(&str, &str)]| {
        let mut graph = Graph::new();
        for (user, used) in uses {
            graph.entry(user.to_string()).or_default().insert(used.to_string(), String::new());
        }
        merge_folder(&mut graph, "src/low/");
        graph
    };
    let downwards =
        [("src/low/a.rs", "src/low/b.rs"), ("src/low/b.rs", "src/low/a.rs"), ("src/high.rs", "src/low/a.rs")];

    let graph = graph_of(&downwards);
    assert!(cycles_of(&graph).is_empty());
    assert!(upward_uses(&graph, "src/", &["low", "high.rs"]).is_empty());

    let graph = graph_of(&[&downwards[..], &[("src/low/b.rs", "src/high.rs")]].concat());
    assert_eq!(cycles_of(&graph).len(), 1);
    assert_eq!(upward_uses(&graph, "src/", &["low", "high.rs"]), ["src/low/ -> src/high.rs"]);
}

#[test]
fn the_methods_of_a_type_of_dispatch_stand_in_one_file() {
    let mut files_by_type = BTreeMap::<_, BTreeSet<_>>::new();
    let files = files_with_extensions(&["rs"]);

    for file in
        files.iter().filter(|file| file.path.starts_with("rpcnet-cluster/src/dispatch/") && !file.is_test())
    {
        for line in file.text.lines().filter(|line| line.starts_with("impl") && !line.contains(" for ")) {
            let (_, rest) = line.split_once(if line.starts_with("impl<") { "> " } else { " " }).unwrap();
            files_by_type.entry(rest.split(['<', ' ']).next().unwrap()).or_default().insert(&file.path);
        }
    }

    assert!(files_by_type.contains_key("Plan"));
    files_by_type.retain(|_, files| files.len() > 1);
    assert!(files_by_type.is_empty(), "types with methods in several files: {files_by_type:#?}");
}

#[test]
fn finds_a_cycle_between_siblings_and_with_a_parent() {
    for (low, count) in [("use crate::Other;", 0), ("use super::high::Call;", 1), ("use super::Shared;", 1)] {
        let files = BTreeMap::from([
            ("src/lib.rs", "mod folder;"),
            ("src/folder/mod.rs", "mod high; mod low;"),
            ("src/folder/high.rs", "use crate::folder::low::Id;"),
            ("src/folder/low.rs", low),
        ]);
        let read = |file: &str| files.get(file).map(ToString::to_string);
        assert_eq!(
            cycles_of(&Crate::read("src/lib.rs", &read).file_graph("folder")).len().min(1),
            count,
            "{low}"
        );
    }
}

#[test]
fn finds_a_cycle_through_each_kind_of_path() {
    let cycles = |low: &str| {
        let files = BTreeMap::from([
            ("src/lib.rs", "mod high; mod low; pub use high::{Request, Response as Reply, old::*};"),
            ("src/high.rs", "use crate::low::inner::Id;"),
            ("src/low/mod.rs", "pub mod inner;"),
            ("src/low/inner.rs", low),
        ]);
        Crate::read("src/lib.rs", &|file| files.get(file).map(ToString::to_string)).cycles()
    };

    let report = "high -> low: src/high.rs uses crate::low::inner::Id\n\
                  low -> high: src/low/inner.rs uses crate::high::Request";
    assert_eq!(cycles("use crate::{low::Other, high::{Request, Response}};"), [report]);

    for low in [
        "use super::super::high;",
        "use crate::Request;",
        "use crate::Reply as Answer;",
        "use crate::OldName;",
        "use crate::*;",
        "mod nested { fn f() { log!(super::super::super::high::f::<u8>()); } }",
        "#[cfg(not(test))] use crate::high;",
        "struct S { #[cfg(test)] a: u8, b: crate::Request }",
    ] {
        assert_eq!(cycles(low).len(), 1, "{low}");
    }

    for low in [
        "use super::high;",
        "/// See [`crate::high`].\npub(crate) struct Id;",
        "#[cfg(test)] mod tests;",
        "#[cfg(all(test, unix))] fn f<A, B>() { crate::high::f() }",
    ] {
        assert!(cycles(low).is_empty(), "{low}");
    }
}

/// The segments of a path.
type Segments = Vec<String>;

/// For each module or file, those that it uses, with one example.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

/// The paths in the source code of a crate.
struct Crate<'a> {
    read: &'a dyn Fn(&str) -> Option<String>,
    source_folder: &'a str,
    /// The names that the root declares or imports, each with the module or crate that provides it. `*` stands for a glob import.
    root_names: Vec<(String, String)>,
    references: Vec<Reference>,
    /// The file of each module that has one.
    files: BTreeMap<Segments, String>,
}

/// A path that a top-level module contains.
struct Reference {
    module: String,
    file: String,
    /// Starts at the crate root.
    path: Segments,
}

impl<'a> Crate<'a> {
    fn read(root: &'a str, read: &'a dyn Fn(&str) -> Option<String>) -> Self {
        let (source_folder, _) = root.rsplit_once('/').expect("the root is in a folder");

        let mut this = Self {
            read,
            source_folder,
            root_names: Vec::new(),
            references: Vec::new(),
            files: BTreeMap::new(),
        };
        this.scan_module(&[root.to_owned()], &[]);
        this
    }

    /// Scans the first of `files` that exists.
    fn scan_module(&mut self, files: &[String], module: &[String]) {
        let found = files.iter().find_map(|file| Some((file, (self.read)(file)?)));
        let (file, text) = found.unwrap_or_else(|| panic!("none of {files:?} exists"));

        let tokens = text.parse().unwrap_or_else(|error| panic!("{file} is not valid Rust: {error}"));
        self.files.insert(module.to_vec(), file.clone());
        self.scan(tokens, file, module);
    }

    fn scan(&mut self, tokens: TokenStream, file: &str, module: &[String]) {
        let tokens: Vec<_> = tokens.into_iter().collect();
        let mut rest = &tokens[..];

        while let [token, tail @ ..] = rest {
            let mut from_token = std::mem::replace(&mut rest, tail);
            match (token, tail) {
                (TokenTree::Punct(_), [attribute, ..]) if is_test_attribute(attribute) => {
                    rest = skip_item(tail);
                }
                (_, [TokenTree::Ident(name), body, tail @ ..]) if is(token, "mod") => {
                    self.scan_child(name.to_string(), body, file, module);
                    rest = tail;
                }
                _ if module.is_empty() && is(token, "use") => self.add_root_import(parse_paths(&mut rest)),
                (_, [colon, ..]) if is(colon, ":") && (is(token, "crate") || is(token, "super")) => {
                    self.add_references(parse_paths(&mut from_token), file, module);
                    rest = from_token;
                }
                (TokenTree::Group(group), _) => self.scan(group.stream(), file, module),
                _ => {}
            }
        }
    }

    /// Scans a module that `parent` declares. `body` is its content in braces, or a semicolon.
    fn scan_child(&mut self, name: String, body: &TokenTree, file: &str, parent: &[String]) {
        if parent.is_empty() {
            self.root_names.push((name.clone(), name.clone()));
        }

        let module = [parent, &[name]].concat();
        if let TokenTree::Group(body) = body {
            self.scan(body.stream(), file, &module);
        } else {
            let stem = format!("{}/{}", self.source_folder, module.join("/"));
            self.scan_module(&[format!("{stem}.rs"), format!("{stem}/mod.rs")], &module);
        }
    }

    fn add_root_import(&mut self, paths: Vec<(Segments, Option<String>)>) {
        for (mut path, alias) in paths {
            path.retain(|segment| segment != "crate");
            if let (Some(provider), Some(name)) = (path.first(), alias.as_ref().or(path.last())) {
                self.root_names.push((name.clone(), provider.clone()));
            }
        }
    }

    fn add_references(&mut self, paths: Vec<(Segments, Option<String>)>, file: &str, module: &[String]) {
        let Some(top_level) = module.first() else { return };

        for (written, _) in paths {
            let mut path = module.to_vec();
            for segment in written {
                match segment.as_str() {
                    "crate" => path.clear(),
                    "super" => drop(path.pop()),
                    _ => path.push(segment),
                }
            }
            self.references.push(Reference { module: top_level.clone(), file: file.to_owned(), path });
        }
    }

    /// Returns the modules that can provide a name of the crate root.
    fn providers(&self, name: &str) -> impl Iterator<Item = &String> {
        let is_explicit = self.root_names.iter().any(|(known, _)| known == name);
        let wanted = if is_explicit { name } else { "*" };

        let matching = self.root_names.iter().filter(move |(known, _)| name == "*" || known == wanted);
        matching.map(|(_, provider)| provider)
    }

    fn graph(&self) -> Graph {
        let mut graph = Graph::new();
        for Reference { module, file, path } in &self.references {
            let providers = path.iter().take(1).flat_map(|name| self.providers(name));
            for provider in providers.filter(|provider| *provider != module) {
                let example = || format!("{file} uses crate::{}", path.join("::"));
                graph.entry(module.clone()).or_default().entry(provider.clone()).or_insert_with(example);
            }
        }
        graph
    }

    /// Returns the uses between the files of a top-level module. A file also uses the modules that it declares.
    fn file_graph(&self, top_level: &str) -> Graph {
        let file_of = |path: &[String]| (0..=path.len()).rev().find_map(|len| self.files.get(&path[..len]));
        let declared = self.files.keys().filter_map(|path| Some((file_of(path.split_last()?.1)?, path)));
        let used = self.references.iter().map(|reference| (&reference.file, &reference.path));

        let mut graph = Graph::new();
        for (user, path) in
            declared.chain(used).filter(|(_, path)| path.first().is_some_and(|name| name == top_level))
        {
            if let Some(file) = file_of(path).filter(|file| *file != user) {
                graph.entry(user.clone()).or_default().insert(file.clone(), path.join("::"));
            }
        }
        graph
    }

    fn cycles(&self) -> Vec<String> {
        cycles_of(&self.graph())
    }
}

/// Replaces the files of `folder` by the folder.
fn merge_folder(graph: &mut Graph, folder: &str) {
    let unit_of = |file: String| if file.starts_with(folder) { folder.to_owned() } else { file };

    for (user, used) in std::mem::take(graph) {
        let user = unit_of(user);
        let used = used.into_iter().map(|(file, example)| (unit_of(file), example));
        graph.entry(user.clone()).or_default().extend(used.filter(|(unit, _)| *unit != user));
    }
}

/// Describes each use of a higher floor. `floors` are the entries of `folder`, from the bottom.
fn upward_uses(graph: &Graph, folder: &str, floors: &[&str]) -> Vec<String> {
    let floor = |file: &str| {
        let part = file.strip_prefix(folder)?.split('/').next()?;
        Some(floors.iter().position(|floor| *floor == part).unwrap_or_else(|| panic!("{file} has no floor")))
    };

    let uses = graph.iter().flat_map(|(user, used)| used.keys().map(move |used| (user, used)));
    let upwards = uses.filter(|(user, used)| floor(user).is_some() && floor(user) < floor(used));
    upwards.map(|(user, used)| format!("{user} -> {used}")).collect()
}

/// Describes the shortest cycle through each module, with one line per edge.
fn cycles_of(graph: &Graph) -> Vec<String> {
    let describe = |edge: &[&String]| format!("{} -> {}: {}", edge[0], edge[1], graph[edge[0]][edge[1]]);

    let mut cycles = Vec::new();
    let mut reported = Vec::new();
    for module in graph.keys() {
        if !reported.contains(&module)
            && let Some(cycle) = shortest_cycle(graph, module)
        {
            cycles.push(cycle.windows(2).map(describe).collect::<Vec<_>>().join("\n"));
            reported.extend(cycle);
        }
    }
    cycles
}

/// Returns the modules on the shortest way from `start` back to it, with `start` at both ends.
fn shortest_cycle<'a>(graph: &'a Graph, start: &'a String) -> Option<Vec<&'a String>> {
    let mut ways = VecDeque::from([vec![start]]);
    let mut visited = BTreeSet::new();

    while let Some(way) = ways.pop_front() {
        for next in graph.get(*way.last()?).into_iter().flat_map(BTreeMap::keys) {
            let longer = [&way[..], &[next]].concat();
            if next == start {
                return Some(longer);
            }
            if visited.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

/// Consumes a path or a tree of imports. Returns each path in it, with the name after `as`.
fn parse_paths(rest: &mut &[TokenTree]) -> Vec<(Segments, Option<String>)> {
    let mut path = Segments::new();
    loop {
        match *rest {
            [TokenTree::Group(group), tail @ ..] if group.delimiter() == Delimiter::Brace => {
                *rest = tail;
                let tokens: Vec<_> = group.stream().into_iter().collect();
                let branches = tokens.split(|token| is(token, ",")).filter(|branch| !branch.is_empty());
                let leaves = branches.flat_map(|mut branch| parse_paths(&mut branch));
                return leaves.map(|(leaf, alias)| ([&path[..], &leaf].concat(), alias)).collect();
            }
            [segment, tail @ ..] if matches!(segment, TokenTree::Ident(_)) || is(segment, "*") => {
                *rest = tail;
                path.extend((!is(segment, "self")).then(|| segment.to_string()));
            }
            _ => return vec![(path, None)],
        }

        match *rest {
            [first, second, tail @ ..] if is(first, ":") && is(second, ":") => *rest = tail,
            [keyword, alias, ..] if is(keyword, "as") => return vec![(path, Some(alias.to_string()))],
            _ => return vec![(path, None)],
        }
    }
}

fn is_test_attribute(token: &TokenTree) -> bool {
    let is_attribute = matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket);
    is_attribute && {
        let text = token.to_string().replace(' ', "");
        text == "[cfg(test)]" || text.starts_with("[cfg(all(test,")
    }
}

/// Returns the tokens after the first item, statement or field.
fn skip_item(mut rest: &[TokenTree]) -> &[TokenTree] {
    // A comma ends a field, but not the generic parameters of an item.
    let mut is_item = false;
    while let [token, tail @ ..] = rest {
        rest = tail;
        is_item |= ["fn", "impl", "struct", "enum", "type"].iter().any(|keyword| is(token, keyword));

        let is_body = matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace);
        if is_body || is(token, ";") || is(token, ",") && !is_item {
            break;
        }
    }
    rest
}

/// Returns whether a token is this word or this punctuation character.
fn is(token: &TokenTree, text: &str) -> bool {
    match token {
        TokenTree::Ident(word) => word == text,
        TokenTree::Punct(punct) => text.chars().eq([punct.as_char()]),
        TokenTree::Group(_) | TokenTree::Literal(_) => false,
    }
}
