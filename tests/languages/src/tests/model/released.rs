//! The schema file with the member `plain` that a release has written.

#[path = "../../../../../rpcnet/fixtures/described.rs"]
mod shop;

use rpcnet::schema::Schema;

use super::{assert_types, only_model};

const RELEASED: &str = include_str!("../../../../../rpcnet/fixtures/f9a3adc4/described.json");

#[test]
fn schema_file_with_plain_is_written_and_read_as_by_f9a3adc4() {
    assert_eq!(shop::schema().to_json(), RELEASED);

    let read = Schema::from_json(RELEASED).unwrap();
    assert_eq!(read.to_json(), RELEASED);
    assert_eq!(only_model(&read), only_model(&shop::schema()));
    assert_types(&only_model(&read), &["Change = Change.Added | Change.Counted by type"]);
}
