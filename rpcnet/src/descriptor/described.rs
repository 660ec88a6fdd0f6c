//! The types of a method with `#[rpc_trait(schemars)]`.
//!
//! These items also exist without the feature `schemars`, so that its absence causes only one compiler error.

#[cfg(feature = "schemars")]
use schemars::{JsonSchema, SchemaGenerator};

use crate::codec::{WireValue, reflect::Traceable};

/// The type of an argument, a result or an error.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(feature = "schemars"), expect(dead_code, reason = "only the feature reads the fields"))]
pub struct DescribedType {
    #[cfg(feature = "schemars")]
    pub(crate) json_schema: fn(&mut SchemaGenerator) -> schemars::Schema,
    pub(crate) traceable: Traceable,
}

impl DescribedType {
    /// Describes `T`.
    pub const fn of<T: WireValue + HasJsonSchema>() -> Self {
        Self {
            #[cfg(feature = "schemars")]
            json_schema: SchemaGenerator::subschema_for::<T>,
            traceable: Traceable::of::<T>(),
        }
    }
}

/// A type that a trait with `#[rpc_trait(schemars)]` can send.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no JSON Schema",
    label = "`#[rpc_trait(schemars)]` requires `JsonSchema` for all arguments, results and errors",
    note = "derive `schemars::JsonSchema` (version 1) for it and for the types of its fields; for a type of another crate, enable \
            its feature of schemars, such as `chrono04`"
)]
pub trait HasJsonSchema: JsonSchema {}

#[diagnostic::do_not_recommend]
impl<T: JsonSchema> HasJsonSchema for T {}

/// Stands for the trait of schemars.
#[cfg(not(feature = "schemars"))]
pub trait JsonSchema {}

#[cfg(not(feature = "schemars"))]
impl<T> JsonSchema for T {}

/// Expands to `$error` without the feature `schemars`. The macro `rpc_trait` cannot see the features of this crate.
#[cfg(not(feature = "schemars"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __without_schemars {
    ($($error:tt)*) => { $($error)* };
}

/// Expands to nothing, because the feature `schemars` is enabled.
#[cfg(feature = "schemars")]
#[doc(hidden)]
#[macro_export]
macro_rules! __without_schemars {
    ($($error:tt)*) => {};
}
