//! Validates CustomResourceDefinitions (CRDs), and applies their schemas. `custom_resource` builds their kinds.
//!
//! A CRD is an ordinary object with its own validation ([`check`]). A task watches the CRDs, accepts their
//! names, and serves those that are established: each version becomes an entry in the table of kinds, and
//! from there on a custom resource is handled like any other. The specific behaviour is in that entry's
//! rules: they prune unknown fields, apply the schema's defaults, and validate values with upstream's
//! error messages.
//!
//! Stored objects are decoded with the schema of the version that they are stored in, so a new default
//! appears in old objects. Versions differ only in their `apiVersion` (`conversion.strategy: None`), or a
//! conversion webhook converts between them (`conversion`).
//!
//! A CRD for a kind that is already served without it is accepted but serves nothing, and deleting it keeps
//! the objects. At most 200 validation errors of each sort are reported for an object, and the JSON paths of
//! printer columns have at most 64 steps.
//!
//! The response to a CRD write is sent once the CRD is served or its names are rejected, so clients need not
//! wait for a condition.
#![expect(missing_docs, reason = "internal")]

pub mod check;
pub(crate) mod columns;
pub mod conditions;
pub mod definition;
pub(crate) mod embedded;
pub(crate) mod lists;
pub mod names;
mod pattern;
pub mod pruning;
pub(crate) mod ranges;
pub(crate) mod rules;
pub mod structural_schema;
pub(crate) mod values;

#[cfg(test)]
mod tests;

pub use crate::json_path::JsonPath;
pub use definition::version_priority;

/// The API group of CRDs.
pub const GROUP: &str = "apiextensions.k8s.io";
pub const PLURAL: &str = "customresourcedefinitions";

/// The finalizer that keeps a deleted CRD until its custom resources are deleted.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
