//! Compares schema files and method fingerprints with those of released versions.

#[path = "../../fixtures/catalog.rs"]
mod catalog;
#[path = "../../fixtures/inferred.rs"]
mod inferred;
#[path = "../../fixtures/routed.rs"]
mod routed;

use super::Schema;

const RELEASED_SCHEMA: &str = include_str!("../../fixtures/92f950c/schema.json");

#[test]
fn method_fingerprints_equal_those_of_the_releases() {
    assert_eq!(catalog::fingerprints(), include_str!("../../fixtures/90640fc8/fingerprints.txt"));
    assert_eq!(catalog::fingerprints(), include_str!("../../fixtures/71c31bd5/fingerprints.txt"));
    assert_eq!(catalog::fingerprints(), include_str!("../../fixtures/f715cfd7/fingerprints.txt"));
    assert_eq!(catalog::fingerprints(), include_str!("../../fixtures/17f69c7e/fingerprints.txt"));
    assert_eq!(catalog::fingerprints(), include_str!("../../fixtures/f9a3adc4/fingerprints.txt"));
    assert_eq!(catalog::fingerprints(), include_str!("../../fixtures/92f950c/fingerprints.txt"));
}

#[test]
fn schema_file_is_written_and_read_as_by_the_releases() {
    let schema = catalog::schema();
    assert_eq!(schema.to_json(), include_str!("../../fixtures/f9a3adc4/schema.json"));
    assert_eq!(schema.to_json(), RELEASED_SCHEMA);
    assert_eq!(Schema::from_json(RELEASED_SCHEMA).unwrap(), schema);
    assert_eq!(Schema::from_json(&format!("\u{feff}{RELEASED_SCHEMA}")).unwrap(), schema);
    assert_eq!(Schema::from_json(&RELEASED_SCHEMA.replacen('{', r#"{"version":1,"#, 1)).unwrap(), schema);
}

#[test]
fn schema_file_of_a_newer_version_is_refused() {
    for text in [r#"{"version":2,"services":{}}"#, r#"{"services":["another structure"],"version":2}"#] {
        let error = Schema::from_json(text).unwrap_err().to_string();
        assert!(error.contains("format version 2") && error.contains("upgrade"), "{error}");
    }
}

#[test]
fn schema_file_with_inferred_types_is_written_and_read_as_by_17f69c7e() {
    let released = include_str!("../../fixtures/17f69c7e/inferred.json");

    assert_eq!(inferred::schema::<inferred::Line>().to_detailed_json(), released);
    assert_eq!(Schema::from_json(released).unwrap().to_detailed_json(), released);
}

#[test]
fn schema_file_with_routes_is_written_and_read_as_by_f715cfd7() {
    let released = include_str!("../../fixtures/f715cfd7/routed.json");

    assert_eq!(routed::schema().to_json(), released);
    assert_eq!(Schema::from_json(released).unwrap(), routed::schema());
}
