//! Resumable streams with type parameters, aliases, keywords and many arguments.

use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Entry {
    r#type: String,
}

type Entries = Vec<String>;

trait JournalName {
    const SERVICE: &'static str;
}

impl JournalName for u64 {
    const SERVICE: &'static str = "Journal";
}

#[rpc_trait(name = T::SERVICE)]
trait Journal<T: JournalName> {
    #[rpc(read, resume = "position")]
    async fn values(&self, item: u8, position: Option<T>) -> rpcnet::Result<Streaming<T>>;

    #[rpc(idempotent, resume = "in", cursor = "type")]
    async fn entries(&self, r#in: Entries) -> Result<Streaming<Entry>, String>;

    #[rpc(read, resume = "q")]
    #[allow(clippy::too_many_arguments, reason = "the arguments become a tuple of tuples")]
    #[rustfmt::skip]
    async fn wide(
        &self, a: u8, b: u8, c: u8, d: u8, e: u8, f: u8, g: u8, h: u8, i: u8, j: u8, k: u8, l: u8, m: u8, n: u8, o: u8, p: u8,
        q: Option<u8>,
    ) -> rpcnet::Result<Streaming<u8>>;
}

#[test]
fn the_schema_has_the_names_without_prefixes() {
    let schema = rpcnet::schema::Schema::of::<JournalClient<u64>>();
    let entries = &schema.services["Journal"].methods["entries"];
    assert_eq!((entries.resume.as_deref(), entries.cursor.as_deref()), (Some("in"), Some("type")));
}
