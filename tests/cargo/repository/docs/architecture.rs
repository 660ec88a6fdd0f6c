//! Checks that the files and functions in the paths of ARCHITECTURE.md exist.

use rpcnet_tests::repository::{assert_no_violations, files_with_extensions, read_file};

/// The path and the text of a source file.
type Source = (String, String);

#[test]
fn each_function_in_the_paths_exists() {
    let architecture = read_file("ARCHITECTURE.md");
    let files = files_with_extensions(&["rs"]).into_iter().filter(|file| !file.is_test());
    let sources = Vec::from_iter(files.map(|file| (file.path, file.text)));

    for (heading, folder) in [
        ("## The path of a call\n", "rpcnet/src/"),
        ("## The path of a membership change\n", "rpcnet-cluster/src/"),
    ] {
        let (_, rest) = architecture.split_once(heading).unwrap();
        let section = rest.split("\n## ").next().unwrap();

        assert!(section.lines().filter_map(step_cells).count() >= 10, "{heading} has no table of steps");
        assert_no_violations("functions that do not exist", missing_functions(section, folder, &sources));
    }
}

#[test]
fn finds_a_function_that_is_gone_or_has_moved() {
    let sources =
        [("src/stub.rs", "impl<C> Stub<C> {\n    fn call<A>() {}\n}"), ("src/wire.rs", "fn send_frame() {}")]
            .map(|(path, text)| (path.to_owned(), text.to_owned()));

    for (section, count) in [
        ("| 1 | `stub.rs` | `Stub::call` | uses `send_frame` |\n| 2 | | `call` | |\nSee `Stub::call`.", 0),
        ("| 1 | generated | `OrdersClient::get` | |", 0),
        ("| 1 | `stub.rs` | `Stub::call` | |\n| 2 | | `Stub::invoke` | |", 1),
        ("| 1 | `stub.rs` | `Channel::call` | |", 1),
        ("| 1 | `stub.rs` | `send_frame` | |", 1),
        ("| 1 | `gone.rs` | `send_frame` | |", 1),
        ("| 1 | `stub.rs` | `Stub::call` | uses `send_bytes` |", 1),
        ("See `Stub::invoke`.", 1),
    ] {
        assert_eq!(missing_functions(section, "src/", &sources).len(), count, "{section}");
    }
}

/// Returns the functions of a section that are not in the file of their step, and the other ones that are in no file.
fn missing_functions(section: &str, folder: &str, sources: &[Source]) -> Vec<String> {
    let is_nowhere = |name: &&str| !sources.iter().any(|(_, text)| defines(text, name));
    let mut missing = Vec::new();
    let mut file = "";

    for line in section.lines() {
        let Some([step_file, function, purpose]) = step_cells(line) else {
            let methods = code_spans(line).filter(|span| span.contains("::"));
            missing.extend(methods.filter(is_nowhere).map(str::to_owned));
            continue;
        };

        // An empty cell stands for the file of the step before.
        if !step_file.is_empty() {
            file = step_file;
        }
        let path = format!("{folder}{file}");
        let is_defined = sources.iter().any(|(source, text)| *source == path && defines(text, function));
        if file != "generated" && !is_defined {
            missing.push(format!("{function} in {path}"));
        }

        let functions =
            code_spans(purpose).filter(|span| span.contains(['_', ':']) && !span.contains(['.', '/']));
        missing.extend(functions.filter(is_nowhere).map(str::to_owned));
    }
    missing
}

/// Returns the file, the function and the purpose in a row with a number.
fn step_cells(line: &str) -> Option<[&str; 3]> {
    let cells = Vec::from_iter(line.split('|').map(str::trim));
    let ["", number, file, function, purpose, ""] = cells[..] else { return None };

    number.parse::<u8>().ok()?;
    Some([file.trim_matches('`'), function.trim_matches('`'), purpose])
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns whether source code has the function `name`. For `Type::name`, it must be in an `impl` with that type or trait.
fn defines(source: &str, name: &str) -> bool {
    let has_function =
        |code: &str, name: &str| ['(', '<'].iter().any(|next| code.contains(&format!("fn {name}{next}")));
    let Some((owner, name)) = name.split_once("::") else { return has_function(source, name) };

    source.split("\n}").any(|item| {
        let mut headers = item.lines().filter(|line| line.starts_with("impl"));
        let is_of_owner =
            headers.any(|header| header.split(|c: char| !c.is_alphanumeric()).any(|word| word == owner));
        is_of_owner && has_function(item, name)
    })
}
