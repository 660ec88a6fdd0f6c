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
