//! Tests of selectors: matching and error messages.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{Selector, SelectorError};

fn tags(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(tag, value)| ((*tag).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn each_operator_matches_as_documented() {
    let worker_tags = tags(&[("role", "worker"), ("zone", "eu-1"), ("gpu", "")]);
    let no_tags = tags(&[]);
    let table = [
        ("role=worker", true, false),
        ("role = worker", true, false),
        ("role=web", false, false),
        ("role in (web, worker)", true, false),
        ("role in(worker)", true, false),
        ("role in (web,api)", false, false),
        ("zone!=eu-1", false, true),
        ("zone != eu-2", true, true),
        ("gpu", true, false),
        ("!gpu", false, true),
        ("! gpu", false, true),
        ("role=worker,gpu", true, false),
        ("  role=worker ,\t!tpu  ", true, false),
        ("role=worker,!gpu", false, false),
        ("in", false, false),
        ("in in (in)", false, false),
        ("zone in (eu-1),zone!=eu-2,zone,role in (worker, worker)", true, false),
    ];
    for (text, matches_worker, matches_no_tags) in table {
        let selector: Selector = text.parse().unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(selector.matches(&worker_tags), matches_worker, "{text} for a worker with tags");
        assert_eq!(selector.matches(&no_tags), matches_no_tags, "{text} without tags");
        assert_eq!(selector.to_string(), text);
    }
}

#[test]
fn errors_name_the_position_and_the_expected_token() {
    const NAME: &str = "a tag name or `!`";
    const OPERATOR: &str = "`=`, `!=`, `in (…)`, `,` or the end";
    let table = [
        ("", 1, NAME, None),
        ("   ", 4, NAME, None),
        (",", 1, NAME, Some(',')),
        ("=worker", 1, NAME, Some('=')),
        ("role=", 6, "a value", None),
        ("role=,gpu", 6, "a value", Some(',')),
        ("role==worker", 6, "a value", Some('=')),
        ("role!worker", 6, "`=` to complete `!=`", Some('w')),
        ("role!=", 7, "a value", None),
        ("!", 2, "a tag name", None),
        ("!!gpu", 2, "a tag name", Some('!')),
        ("role worker", 6, OPERATOR, Some('w')),
        ("role (a)", 6, OPERATOR, Some('(')),
        ("role notin (a)", 6, OPERATOR, Some('n')),
        ("role in a", 9, "`(` after `in`", Some('a')),
        ("role in", 8, "`(` after `in`", None),
        ("role in ()", 10, "a value", Some(')')),
        ("role in (a b)", 12, "`,` or `)`", Some('b')),
        ("role in (a,)", 12, "a value", Some(')')),
        ("role in (a", 11, "`,` or `)`", None),
        ("role=a b", 8, "`,` or the end", Some('b')),
        ("role=a,", 8, NAME, None),
        ("zöne=ä,,", 8, NAME, Some(',')),
    ];
    for (text, position, expected, found) in table {
        let error = text.parse::<Selector>().unwrap_err();
        let selector = text.to_owned();
        assert_eq!(error, SelectorError::Syntax { selector, position, expected, found }, "{error}");
    }
}

#[test]
fn quotes_and_colons_are_part_of_a_word() {
    let matches = |text: &str, tag, value| text.parse::<Selector>().unwrap().matches(&tags(&[(tag, value)]));

    assert!(matches("role=\"shop\"", "role", "\"shop\"") && !matches("role=\"shop\"", "role", "shop"));
    assert!(matches("role:shop", "role:shop", "") && !matches("role:shop", "role", "shop"));
}

#[test]
fn a_mismatch_lists_the_tags_and_suggests_a_selector_that_matches() {
    let nodes =
        [tags(&[("role", "shop"), ("rpcnet.draining", "")]), tags(&[("app", "a:1"), ("role", "web ")])];
    let explain = |text: &str| text.parse::<Selector>().unwrap().explain_mismatch(nodes.iter());

    let listed = "; their tags: role=shop, role=\"web \", app=a:1";
    for text in ["role=\"shop\"", "role='shop'", "role:shop", "\"role=shop\"", "\u{feff}role=shop\n"] {
        assert_eq!(explain(text), format!("{listed}; did you mean `role=shop`?"), "{text}");
    }
    assert_eq!(explain("role=web"), listed);
    assert!(explain("app=\"a:1\"").ends_with("did you mean `app=a:1`?"));
    assert_eq!(explain("role=shop"), "");
}

#[test]
fn a_mismatch_lists_few_tags() {
    let nodes: Vec<_> = (0..1_000).map(|number| tags(&[("host", &format!("h{number}"))])).collect();
    let message = "gpu".parse::<Selector>().unwrap().explain_mismatch(nodes.iter());
    assert!(message.ends_with(" and 988 more") && message.len() < 200, "{message}");
}

#[test]
fn selectors_longer_than_the_limit_are_rejected() {
    let longest = "x".repeat(Selector::LENGTH_MAX);
    assert!(longest.parse::<Selector>().is_ok());
    let error = format!("{longest}x").parse::<Selector>().unwrap_err();
    assert_eq!(error.to_string(), "selector too long: 1025 bytes (limit: 1024)");
}

proptest! {
    #[test]
    fn errors_point_to_the_unexpected_character(text in "[a-c!=,() in\u{e4}]{0,24}") {
        match text.parse::<Selector>() {
            Ok(selector) => prop_assert_eq!(selector.as_str(), text),
            Err(SelectorError::Syntax { position, found, .. }) => {
                prop_assert_eq!(text.chars().nth(position - 1), found);
            }
            Err(other) => prop_assert!(false, "{}", other),
        }
    }

    #[test]
    fn an_equality_matches_its_own_tag_and_value(tag in "[a-z./_-]{1,8}", value in "[a-z0-9:._-]{1,8}") {
        let selector: Selector = format!("{tag}={value}").parse().unwrap();
        prop_assert!(selector.matches(&tags(&[(&tag, &value)])));
        prop_assert!(!selector.matches(&tags(&[(&tag, "")])));
    }
}
