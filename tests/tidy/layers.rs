//! Checks that the top-level modules of each published crate form no cycle.
//!
//! A module uses another one if it contains a path that leads there through `crate` or `super`: in an import, in code or in a
//! macro, directly or through a re-export of the crate root. Comments and code under `#[cfg(test)]` do not count.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs,
};

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use rpcnet_tests::repository::repository_root;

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

/// For each top-level module, the modules that it uses, with one example.
type Graph = BTreeMap<String, BTreeMap<String, String>>;

/// The paths in the source code of a crate.
struct Crate<'a> {
    read: &'a dyn Fn(&str) -> Option<String>,
    source_folder: &'a str,
    /// The names that the root declares or imports, each with the module or crate that provides it. `*` stands for a glob import.
    root_names: Vec<(String, String)>,
    references: Vec<Reference>,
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

        let mut this = Self { read, source_folder, root_names: Vec::new(), references: Vec::new() };
        this.scan_module(&[root.to_owned()], &[]);
        this
    }

    /// Scans the first of `files` that exists.
    fn scan_module(&mut self, files: &[String], module: &[String]) {
        let found = files.iter().find_map(|file| Some((file, (self.read)(file)?)));
        let (file, text) = found.unwrap_or_else(|| panic!("none of {files:?} exists"));

        let tokens = text.parse().unwrap_or_else(|error| panic!("{file} is not valid Rust: {error}"));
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

    /// Describes the shortest cycle through each module, with one line per edge.
    fn cycles(&self) -> Vec<String> {
        let graph = self.graph();
        let describe = |edge: &[&String]| format!("{} -> {}: {}", edge[0], edge[1], graph[edge[0]][edge[1]]);

        let mut cycles = Vec::new();
        let mut reported = Vec::new();
        for module in graph.keys() {
            if !reported.contains(&module)
                && let Some(cycle) = shortest_cycle(&graph, module)
            {
                cycles.push(cycle.windows(2).map(describe).collect::<Vec<_>>().join("\n"));
                reported.extend(cycle);
            }
        }
        cycles
    }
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
