//! Converts the schemas of services to an OpenAPI 3.1 document: <https://spec.openapis.org/oas/v3.1.0>.

mod connect;
mod keys;
mod names;
mod plain;
mod types;

use rpcnet::schema::Schema;

use crate::dialect::Dialect;

/// Returns the text of the document. It describes all methods except those that take a stream.
pub(crate) fn document(schema: &Schema, has_tokens: bool, dialect: Dialect) -> String {
    match dialect {
        Dialect::Connect => format!("{:#}\n", connect::document(schema, has_tokens)),
        Dialect::Plain => types::to_text(&plain::document(schema, has_tokens)),
    }
}
