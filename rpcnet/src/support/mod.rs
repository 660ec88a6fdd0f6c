//! Access to private code for the fuzz targets, the benchmarks and the tests that span several modules. Not part of the API.

#[cfg(test)]
mod extreme_settings_tests;
#[cfg(fuzzing)]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(feature = "__internals")]
#[doc(hidden)]
pub mod internals;
