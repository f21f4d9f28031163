//! Custom resources: kinds that CustomResourceDefinitions make.
//!
//! A definition is an object like any other, with checks of its own ([`check`]). A task follows the definitions, gives them their names,
//! and serves those that are established: each version becomes a row in the table of kinds, and from there on a custom resource
//! goes the way of every other. What is its own lies in the row's strategy: fields that nobody knows are taken out, defaults come from the
//! schema, and values are compared with it in upstream's words.
//!
//! Stored objects are read by the schema of the version that they are stored in, so that a new default shows in old objects. Versions
//! differ by their name alone (`conversion.strategy: None`), or a webhook rewrites them (`conversion`).
//!
//! A definition for a kind that is there without it is accepted and serves nothing, and the objects stay when it goes. Of an object with very
//! many mistakes only the first 200 of a sort are named, and paths of printer columns have at most 64 steps.
//!
//! A client that has written a definition gets its answer when the definition is served, or refused; it need not wait for a condition.

pub mod check;
mod columns;
pub mod conditions;
pub mod definition;
mod embedded;
mod lists;
pub mod names;
pub mod node;
mod own;
mod path;
mod pattern;
mod ranges;
pub mod rows;
mod rules;
pub mod shape;
mod strategy;
mod values;

#[cfg(test)]
mod tests;

pub use definition::precedence;
pub use path::Path;

/// Where definitions are.
pub const GROUP: &str = "apiextensions.k8s.io";
pub const PLURAL: &str = "customresourcedefinitions";

/// The finalizer that keeps a deleted definition until its objects are gone.
pub const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";
