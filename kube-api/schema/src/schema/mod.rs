//! What the built-in kinds look like: types, list and merge keys, defaults, descriptions.
//!
//! [`Schema`] is one node: a scalar, a list, a map or a reference to a [`Definition`] with properties. The definitions of the
//! built-in kinds are embedded as text (a `structure.txt` for each level) and parsed one by one when first used, so that a
//! server which never meets a kind never pays for it; descriptions lie in a second, compressed file that only OpenAPI opens.
//!
//! [`Definition::check`] brings a decoded value into the shape of its schema, which is the one that upstream's types give it:
//! every field of the right type, quantities and times in canonical form, nothing unknown, and zeros left out or written as
//! upstream does, so that two texts which mean the same are stored as one.
//!
//! # Making the table again
//! Scripts in `schemas` write the embedded files for another release of Kubernetes, and explain their formats:
//! `generate.py` the definitions and descriptions, from the JSON schemas of the release and its source tree;
//! `generate_protobuf.py` the messages of protobuf, from the source trees of all levels; `generate_gates.py` lists what
//! `gates.txt` lacks; `go_types.py` reads upstream's types for all. A tree needs `api`, `apimachinery`,
//! `apiextensions-apiserver` and `kube-aggregator` in `staging/src/k8s.io`. Upstream has its defaults and roles as code, so
//! a level's `defaults.txt` and `roles.txt` are written by hand, and hold what it adds.

mod builtin;
mod check;
mod node;
mod parse;
mod scalar;
mod structural;
mod walk;
mod zero;

#[cfg(test)]
mod tests;

pub use builtin::{builtin, builtin_at, builtin_definitions};
pub use check::{CheckError, FieldValidation};
pub use node::{Definition, ListType, PatchStrategy, Property, Schema, SchemaRef, Type};
pub use structural::structural;

#[doc(hidden)]
pub use builtin::description;
#[doc(hidden)]
pub use check::Fault;
