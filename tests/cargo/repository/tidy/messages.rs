//! Checks that only the adapter `Sentence` decides by the text of an error.
//!
//! The scanner has no types. It recognizes an error by the name of its variable, and follows its text through `let`.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use rpcnet_tests::repository::{assert_no_violations, files_with_extensions};

const ADAPTER_PATH: &str = "rpcnet/src/base/sentence.rs";

/// The permitted searches outside of the adapter, each with its file.
const EXCEPTIONS: &[(&str, &str)] = &[
    // The standard library has no kind for these errors of the own process.
    ("rpcnet-postgres/src/error.rs", "error.to_string().contains"),
    ("rpcnet/src/transport/any_address.rs", "error.to_string().contains"),
    // These compare two errors, so that a message does not repeat itself. They work with any wording.
    ("rpcnet-cluster/src/agent/key_file.rs", "==error.to_string()"),
    ("rpcnet-cluster/src/dispatch/failed_attempts.rs", "error.ends_with"),
    ("rpcnet/src/transport/tls/reload.rs", "==message"),
];

/// The last words of the names of errors.
const ERROR_NAMES: &[&str] = &["error", "err", "status", "cause", "failure", "reason"];

/// The methods that return a text in another form.
const CONVERSIONS: &[&str] =
    &["as_str", "to_owned", "to_string", "to_lowercase", "to_ascii_lowercase", "trim"];

/// The starts of the names of methods that search a text.
const SEARCHES: &[&str] =
    &["contains", "starts_with", "ends_with", "strip_", "find", "rfind", "split", "rsplit", "matches", "eq"];

/// Appends the tokens, with brackets as tokens of their own. Leaves out the arguments of assertions.
fn flatten(stream: TokenStream, tokens: &mut Vec<String>) {
    for tree in stream {
        let TokenTree::Group(group) = tree else {
            tokens.push(tree.to_string());
            continue;
        };
        if matches!(&tokens[..], [.., name, mark] if name.starts_with("assert") && mark == "!") {
            continue;
        }

        let (open, close) = if group.delimiter() == Delimiter::Parenthesis { ("(", ")") } else { ("{", "}") };
        tokens.push(open.to_owned());
        flatten(group.stream(), tokens);
        tokens.push(close.to_owned());
    }
}

fn is_error(name: &str) -> bool {
    name.rsplit('_').next().is_some_and(|word| ERROR_NAMES.contains(&word))
}

/// Returns the number of tokens of the error text at the start. `variables` are known to contain such a text.
fn text_len(tokens: &[&str], variables: &[&str]) -> Option<usize> {
    let mut len = match tokens {
        [_, ".", "message", "(", ")", ..] => 5,
        [name, ".", "to_string", "(", ")", ..] if is_error(name) => 5,
        [name, ..] if variables.contains(name) => 1,
        // An error that can be searched is a string.
        [name, rest @ ..] if is_error(name) && starts_with_search(rest) => 1,
        _ => return None,
    };

    while matches!(tokens[len..], [".", method, "(", ")", ..] if CONVERSIONS.contains(&method)) {
        len += 4;
    }
    Some(len)
}

fn starts_with_search(tokens: &[&str]) -> bool {
    matches!(tokens, [".", method, "(", ..] if SEARCHES.iter().any(|search| method.starts_with(search)))
}

/// Returns each expression that searches or compares the text of an error.
fn text_searches(source: &str) -> Vec<String> {
    let code = source.split("\nmod tests {").next().unwrap();
    let mut tokens = Vec::new();
    flatten(code.parse().unwrap(), &mut tokens);
    let tokens = Vec::from_iter(tokens.iter().map(String::as_str));

    let mut variables = Vec::new();
    let mut searches = Vec::new();
    for start in 0..tokens.len() {
        if tokens[start] == "fn" {
            variables.clear();
        }
        let Some(len) = text_len(&tokens[start..], &variables) else { continue };
        let end = start + len;

        match (&tokens[..start], &tokens[end..]) {
            (_, after) if starts_with_search(after) => searches.push(tokens[start..end + 2].concat()),
            (_, ["=" | "!", "=", ..]) => searches.push(tokens[start..end + 2].concat()),
            ([.., "=" | "!", "="], _) => searches.push(tokens[start - 2..end].concat()),
            ([.., "match"], ["{", ..]) => searches.push(format!("match {}", tokens[start..end].concat())),
            ([.., "let" | "mut", name, "="], [";", ..]) => variables.push(*name),
            _ => {}
        }
    }
    searches
}

#[test]
fn only_the_adapter_searches_the_text_of_an_error() {
    let mut files = files_with_extensions(&["rs"]);
    files.retain(|file| file.path.starts_with("rpcnet") && file.path.contains("/src/") && !file.is_test());
    files.retain(|file| file.path != ADAPTER_PATH);

    let mut unused = EXCEPTIONS.to_vec();
    let mut violations = Vec::new();
    for file in &files {
        for search in text_searches(&file.text) {
            match unused.iter().position(|(path, permitted)| *path == file.path && *permitted == search) {
                Some(index) => _ = unused.remove(index),
                None => violations.push(format!("{}: {search}", file.path)),
            }
        }
    }

    assert_no_violations("compare the `Reason` or the type of the error, or use a `Sentence`", violations);
    assert!(unused.is_empty(), "remove the exceptions that match no code: {unused:?}");
}

#[test]
fn the_scanner_finds_each_form_of_search() {
    for (source, expected) in [
        ("response.message().contains(FULL)", "response.message().contains"),
        ("error.to_string().ends_with(METHOD)", "error.to_string().ends_with"),
        ("last_error\n    .to_string()\n    .split_once(LIST)", "last_error.to_string().split_once"),
        ("status.message().to_lowercase().find(FULL)", "status.message().to_lowercase().find"),
        ("status.message() != FULL", "status.message()!="),
        ("FULL == status.message()", "==status.message()"),
        ("match status.message() { FULL => 1, _ => 0 }", "match status.message()"),
        ("let text = error.to_string(); text.starts_with(FULL)", "text.starts_with"),
        ("fn explain(error: &str) { let has = |text| error.contains(text); }", "error.contains"),
    ] {
        assert_eq!(text_searches(source), [expected], "{source}");
    }
}

#[test]
fn the_scanner_ignores_other_texts_and_tests() {
    for source in [
        "id.to_string().starts_with(name)",
        "errors.contains(&error) || error == other",
        "println!(\"error.contains({})\", error.to_string()) // error.contains(FULL)",
        "fn log() { let text = error.to_string(); } fn parse(text: &str) { text.contains(':') }",
        "assert!(error.to_string().contains(FULL));",
        "#[cfg(test)]\nmod tests { fn is_full() { error.contains(FULL) } }",
    ] {
        assert_eq!(text_searches(source), [""; 0], "{source}");
    }
}
