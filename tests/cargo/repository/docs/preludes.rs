//! Checks that the documentation has one way to import RpcNet: `rpcnet_app::prelude` in programs, and `rpcnet::prelude` only in
//! API crates and in code without `App`.

use std::collections::BTreeSet;

use rpcnet_tests::repository::{assert_no_violations, files_with_extensions, read_file};

use super::imports::{Import, imports_of};

/// The pages whose examples use `rpcnet` without `App`.
pub(super) const PAGES_WITHOUT_APP: [&str; 2] = ["book/src/service/builders.md", "book/src/start/faq.md"];

/// The folders of the programs that readers copy from.
const PROGRAM_FOLDERS: [&str; 3] = ["examples/src/bin/", "examples/tutorial/src/", "rpcnet-cli/template/"];

/// The names in `rpcnet_app::prelude`.
pub(super) struct AppPrelude(BTreeSet<String>);

impl AppPrelude {
    pub(super) fn read() -> Self {
        let front_page = read_file("rpcnet/src/lib.rs");
        let (_, module) = front_page.split_once("pub mod prelude {").unwrap();
        let (included, _) = module.split_once("\n}").unwrap();

        // `imports_of` skips the paths that start with `crate`.
        let code = (read_file("rpcnet-app/src/prelude.rs") + included).replace("crate::", "rpcnet::");
        let names = imports_of(code.parse().unwrap()).into_iter().map(|import| import.item);
        Self(names.filter(|name| name != "*").collect())
    }

    pub(super) fn import() -> Import {
        Import { module: "rpcnet_app::prelude".to_owned(), item: "*".to_owned() }
    }

    /// Returns whether a program that imports this prelude does not need `import`.
    pub(super) fn replaces(&self, import: &Import) -> bool {
        match import.module.as_str() {
            "rpcnet::prelude" => true,
            "rpcnet_app::prelude" => false,
            module => module.starts_with("rpcnet") && self.0.contains(&import.item),
        }
    }

    /// Returns the imports of `code` that this prelude replaces. A part of a function has none.
    fn replaced_in(&self, path: &str, code: &str) -> Vec<String> {
        let imports = code.parse().map(imports_of).unwrap_or_default();
        let replaced = imports.into_iter().filter(|import| self.replaces(import));
        replaced.map(|Import { module, item }| format!("{path}: {module}::{item}")).collect()
    }
}

#[test]
fn pages_and_programs_import_the_prelude_of_the_app() {
    let prelude = AppPrelude::read();
    let mut wrong = Vec::new();

    for page in files_with_extensions(&["md"]) {
        let is_for_users = page.path.starts_with("book/src/") || page.path == "README.md";
        if is_for_users && !PAGES_WITHOUT_APP.contains(&page.path.as_str()) {
            let blocks = page.text.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next());
            wrong.extend(blocks.flat_map(|code| prelude.replaced_in(&page.path, code)));
        }
    }

    for file in files_with_extensions(&["rs"]) {
        let is_program = PROGRAM_FOLDERS.iter().any(|folder| file.path.starts_with(folder));
        if is_program && file.text.contains("use rpcnet_app::") {
            wrong.extend(prelude.replaced_in(&file.path, &file.text));
        }
    }

    assert_no_violations("imports that `use rpcnet_app::prelude::*` replaces", wrong);
}

#[test]
fn the_prelude_replaces_only_its_own_items() {
    let code = "use rpcnet::{AnyChannel, Identity, prelude::*};
        use rpcnet_app::{App, prelude::*};
        use tracing_subscriber::prelude::*;
        use tonic::Status;";

    assert_eq!(
        AppPrelude::read().replaced_in("main.rs", code),
        ["main.rs: rpcnet::AnyChannel", "main.rs: rpcnet::prelude::*", "main.rs: rpcnet_app::App"]
    );
}
