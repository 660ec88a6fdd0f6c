//! Different versions of a service.

/// Derives the traits of a message for each item.
macro_rules! messages {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)] $item)* };
}

mod calls;
mod changed_values;
mod dynamic_types;
mod foreign_types;
mod named_codec;
mod retries;
mod rules;
mod schemas;

/// The type arguments of these tests are versions of one type, so they share the names of their services.
trait SharedNames {
    const ECHO: &'static str = "Echo";
    const HISTORY: &'static str = "History";
    const MIRROR: &'static str = "Mirror";
    const ORDERS: &'static str = "Orders";
    const STORE: &'static str = "Store";
}

impl<T> SharedNames for T {}
