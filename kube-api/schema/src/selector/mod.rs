//! Parses and matches label and field selectors, with upstream's error messages.

mod field;
mod label;
mod lexer;

#[cfg(test)]
mod tests;

pub use field::{FieldRequirement, FieldSelector};
pub use label::{LabelRequirement, LabelSelector, Operator};

/// An error from parsing a selector. Its message is returned to the client in a 400 BadRequest.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(pub(crate) String);
