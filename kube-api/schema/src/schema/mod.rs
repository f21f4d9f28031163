//! Schemas of the built-in kinds: types, list and merge keys, defaults and descriptions.
//!
//! A [`Schema`] is one node: a scalar, a list, a map or a reference to a [`Definition`] with properties.
//! Built-in definitions are embedded as text (one `structure.txt` per Kubernetes version) and parsed
//! individually on first use, so unused kinds cost nothing. Descriptions are in a separate compressed file
//! that only the OpenAPI endpoints read.
//!
//! [`Definition::check`] normalizes a decoded value as a round trip through upstream's Go types would. It
//! checks field types, canonicalizes quantities and times, drops unknown fields, and omits or adds zero
//! values, so that equivalent inputs are stored identically.
//!
//! # Regenerating the tables
//! The scripts in `schemas` generate the embedded files for a new Kubernetes release and document their
//! formats. `generate.py` writes the definitions and descriptions from the release's JSON schemas and source
//! tree. `generate_protobuf.py` writes the protobuf messages from the source trees of all supported versions.
//! `generate_gates.py` lists the gates missing from `gates.txt`. `go_types.py` parses upstream's Go types for
//! all of them. A source tree needs `api`, `apimachinery`, `apiextensions-apiserver` and `kube-aggregator` in
//! `staging/src/k8s.io`. Upstream defines defaults and roles in code, so each version's `defaults.txt` and
//! `roles.txt` are hand-written and list only that version's additions.

mod builtin;
mod check;
mod mismatch;
mod node;
mod parse;
mod scalar;
mod structural;
mod walk;
mod zero;

#[cfg(test)]
mod tests;

pub use builtin::{builtin, builtin_definitions, description, object_meta};
pub use check::{CheckError, FieldValidation, MismatchedValue, unknown_field_warning};
pub use mismatch::TypeMismatch;
pub use node::{Definition, GroupVersionKind, ListType, PatchStrategy, Property, Schema, SchemaRef, Type};
pub use structural::structural;
