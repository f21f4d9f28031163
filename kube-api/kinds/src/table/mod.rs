//! Converts objects to a `meta.k8s.io/v1` `Table`, which kubectl prints, or to
//! `PartialObjectMetadata`, for metadata-only clients.

mod default_class;
mod output;

#[cfg(test)]
mod tests;

pub use crate::columns::{Column, Printer, human_duration, since};
pub use default_class::EffectiveDefaultClass;
pub use output::{IncludeObject, partial_list, partial_object, row, table};
