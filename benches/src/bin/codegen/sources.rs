//! Generates the source code of the sample crates from templates.

mod prost;
mod serde;

use crate::{
    framework::Framework,
    service::{EDITED_CALL, Method},
};

/// The path of a file in its crate, and its text.
pub(crate) type SourceFile = (String, String);

/// Returns the files of a crate, without its manifest.
pub(crate) fn source_files(framework: Framework, methods: &[Method]) -> Vec<SourceFile> {
    match framework {
        Framework::Baseline => serde::baseline(methods),
        Framework::RpcNet => serde::rpcnet(methods),
        Framework::Tarpc => serde::tarpc(methods),
        Framework::Tonic => prost::tonic(methods),
    }
}

/// Returns the file of the first service, after a change of one line in a handler.
pub(crate) fn edited_file(framework: Framework, methods: &[Method], edit: usize) -> SourceFile {
    let mut files = source_files(framework, methods).into_iter();
    let (path, text) =
        files.find(|(_, text)| text.contains(EDITED_CALL)).expect("each handler contains the call");

    (path, text.replacen(EDITED_CALL, &format!("checked_mul({})", edit + 2), 1))
}

/// The texts from which the files of a crate are made.
struct Templates {
    /// Has the placeholders `modules`, `servers` and `calls`.
    main: &'static str,
    /// The module of one service. `Sample` gets the number of the service.
    service: &'static str,
    /// The line of `main` that serves the service of the module `{module}`.
    server: &'static str,
    /// The arguments of the function `calls` of a module.
    channel: &'static str,
}

/// Returns `main.rs` and the modules. `places` returns the content of the placeholders for the methods of a service.
fn program_files(
    templates: &Templates,
    methods: &[Method],
    places: impl Fn(&[Method]) -> Vec<(&'static str, String)>,
) -> Vec<SourceFile> {
    let mut files = Vec::new();
    let (mut modules, mut servers, mut calls) = (String::new(), String::new(), String::new());

    for (number, methods) in Method::by_service(methods).iter().enumerate() {
        let module = format!("service{number}");
        let text = templates.service.replace("Sample", &format!("Sample{number}"));
        let text = text.replace("sample_", &format!("sample{number}_"));
        files.push((format!("src/{module}.rs"), fill_template(&text, &places(methods))));

        modules += &format!("mod {module};\n");
        servers += &templates.server.replace("{module}", &module);
        calls += &format!(
            "answered += {module}::calls({}).await;\n",
            templates.channel.replace("{module}", &module)
        );
    }

    let main = fill_template(templates.main, &[("modules", modules), ("servers", servers), ("calls", calls)]);
    files.push(("src/main.rs".to_owned(), main));
    files
}

/// Replaces each placeholder of the form `// {name}` in a template.
fn fill_template(template: &str, places: &[(&str, String)]) -> String {
    places
        .iter()
        .fold(template.to_owned(), |text, (place, content)| text.replace(&format!("// {{{place}}}"), content))
}

/// Returns one text per method, joined by line breaks.
fn join_methods(methods: &[Method], text: impl Fn(Method) -> String) -> String {
    methods.iter().map(|method| text(*method)).collect::<Vec<_>>().join("\n")
}

/// Returns the code of a call that increments `answered` if the result matches `pattern`.
fn counted_call(pattern: &str, call: &str) -> String {
    format!("    if let {pattern} = {call}.await {{\n        answered += 1;\n    }}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fills_all_placeholders() {
        for framework in Framework::ALL {
            for (path, text) in source_files(framework, &Method::all(12)) {
                assert!(!text.contains("// {"), "{framework} {path}:\n{text}");
            }
        }
    }

    #[test]
    fn each_edit_changes_one_line_of_a_handler() {
        let methods = Method::all(100);
        for framework in Framework::ALL {
            let files = source_files(framework, &methods);
            let (path, first) = edited_file(framework, &methods, 1);
            let (_, original) = files.iter().find(|(other, _)| *other == path).unwrap();

            for earlier in [original, &edited_file(framework, &methods, 2).1] {
                assert_eq!(
                    first.lines().zip(earlier.lines()).filter(|(a, b)| a != b).count(),
                    1,
                    "{framework}"
                );
            }
        }
    }
}
