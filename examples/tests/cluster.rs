//! Compares the output of the cluster example with the READMEs of the repository and of the examples, except for the numbers.

use std::process::Command;

/// Replaces each number by `N`, and removes indentation.
fn without_numbers(line: &str) -> String {
    let line = line.trim().replace(|c: char| c.is_ascii_digit() || c == '.', "N");
    line.split('N').filter(|part| !part.is_empty()).collect::<Vec<_>>().join("N")
}

/// Returns whether the program has printed a line. `…` at its end stands for the rest.
fn is_printed(shown: &str, printed_lines: &[String]) -> bool {
    let shown = without_numbers(shown);
    match shown.strip_suffix('…') {
        Some(start) => printed_lines.iter().any(|line| line.starts_with(start)),
        None => printed_lines.contains(&shown),
    }
}

#[test]
fn the_cluster_example_prints_the_lines_in_the_readmes() {
    let output = Command::new(env!("CARGO_BIN_EXE_cluster")).args(["--seconds", "20"]).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    let printed_lines: Vec<_> = printed.lines().map(without_numbers).collect();

    for (readme, heading) in [
        (include_str!("../../README.md"), "\n## Kill a worker\n"),
        (include_str!("../README.md"), "\n## cluster\n"),
    ] {
        let (_, section) = readme.split_once(heading).unwrap();
        let shown = section.split("```text\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();

        for line in shown.lines() {
            assert!(is_printed(line, &printed_lines), "not printed: {line}\n{printed}");
        }
    }
}
