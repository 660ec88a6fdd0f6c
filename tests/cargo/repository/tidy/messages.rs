//! Checks that only the adapter for earlier releases decides by the text of a status.

use rpcnet_tests::repository::files_with_extensions;

const ADAPTER_PATH: &str = "rpcnet/src/base/sentence.rs";

const TEXTS: &[&str] = &[".message()", "status.to_string()"];
const SEARCHES: &[&str] =
    &[".contains(", ".starts_with(", ".ends_with(", ".strip_", ".find(", ".split", "==", "!="];

fn searches_message(source: &str) -> bool {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = String::from_iter(lines.flat_map(str::split_whitespace));

    let mut uses = TEXTS.iter().flat_map(|text| code.split(text).skip(1));
    uses.any(|rest| SEARCHES.iter().any(|search| rest.starts_with(search)))
}

#[test]
fn only_the_adapter_searches_the_message_of_a_status() {
    let files = files_with_extensions(&["rs"]).into_iter();
    let product = files
        .filter(|file| file.path.starts_with("rpcnet") && file.path.contains("/src/") && !file.is_test());

    let found = Vec::from_iter(product.filter(|file| searches_message(&file.text)).map(|file| file.path));
    assert_eq!(found, [ADAPTER_PATH], "compare the `Reason`, or use a `Sentence`");
}
