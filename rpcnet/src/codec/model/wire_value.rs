//! The bound of all types that a call sends.

use serde::{Serialize, de::DeserializeOwned};

/// A type that can be sent over the network as an argument or a response.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent over the network",
    label = "arguments and responses must implement `Serialize + DeserializeOwned + Send + 'static`",
    note = "derive `serde::Serialize` and `serde::Deserialize` for it and for the types of its fields; write a stream as \
            `Streaming<T>` directly in the signature"
)]
pub trait WireValue: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> WireValue for T {}
