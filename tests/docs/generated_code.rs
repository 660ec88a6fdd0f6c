//! Compares the generated code in the book with the output of the macro.

use rpcnet_tests::repository::read_file;

/// Removes the layout, and the path that all generated names have.
fn normalize_code(text: &str) -> String {
    let text: String = text.split_whitespace().collect();
    [("::rpcnet::private::", ""), (",)", ")"), (",>", ">")]
        .into_iter()
        .fold(text, |text, (from, to)| text.replace(from, to))
}

#[test]
fn the_abridged_expansion_is_part_of_the_real_one() {
    let real = normalize_code(&read_file("rpcnet-macros/tests/snapshots/compute.expanded.rs"));
    let mut rest = &real[..];
    for piece in read_file("examples/guide/expansion.txt").split('…') {
        let piece = normalize_code(piece);
        let position = rest.find(&piece);
        let position = position.unwrap_or_else(|| panic!("missing in compute.expanded.rs: {piece}"));
        rest = &rest[position + piece.len()..];
    }
}
