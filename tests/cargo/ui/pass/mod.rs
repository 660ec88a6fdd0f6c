//! Valid programs. The modules are public, so that the lints for exported items apply to the generated code.

pub mod computed_docs;
pub mod conditional_methods;
pub mod durable_methods;
pub mod every_kind_of_method;
pub mod futures_are_send;
pub mod generic_bounds;
pub mod generic_traits;
pub mod hygiene;
pub mod lint_levels;
pub mod macro_fragments;
pub mod many_arguments;
pub mod places_and_visibilities;
pub mod resumable_streams;
pub mod stable_ids;
pub mod streams_and_attributes;
