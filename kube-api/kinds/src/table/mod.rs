//! Converts objects to a `meta.k8s.io/v1` `Table`, which kubectl prints, or to
//! `PartialObjectMetadata`, for metadata-only clients.

mod age;
mod autoscaler;
mod cell_format;
mod cells;
mod default_class;
mod extensions;
mod output;
mod pod;
mod printer;
mod versioned;

#[cfg(test)]
mod tests;

pub use age::{human_duration, since};
pub use output::{IncludeObject, partial_list, partial_object, table};
pub use printer::{Column, Printer};

#[doc(hidden)]
pub use {default_class::EffectiveDefaultClass, output::row};
