//! The shape of Kubernetes objects: schemas, JSON, YAML, CBOR and protobuf, patches, selectors and field errors.
//!
//! The lowest layer of `kube-api`, which re-exports it. Everything is a function on [`serde_json::Value`]s: no I/O, no kinds, no server.
//!
//! - [`schema`] has the types, defaults and merge keys of the built-in kinds, generated into `schemas/`; [`gates`] the feature gates.
//!   Both depend on the [`Level`], the minor version of Kubernetes.
//! - [`decode`] reads request bodies, [`patch`] applies JSON, merge and strategic merge patches.
//! - [`selector`] parses and matches label and field selectors; [`names`] validates DNS labels and the like.
//! - [`field`] has field errors in upstream's words, and [`error`] the errors that become a `Status`.

pub mod decode;
pub mod error;
pub mod field;
pub mod gates;
mod level;
pub mod names;
pub mod patch;
pub mod schema;
pub mod selector;

pub use level::Level;

// For the layers of `kube-api` above this one, which are released together with it. Not a public API.
#[doc(hidden)]
pub mod budget;
#[doc(hidden)]
pub mod dated;
#[doc(hidden)]
pub mod nesting;
#[doc(hidden)]
pub mod object;
#[doc(hidden)]
pub mod pieces;
#[doc(hidden)]
pub mod pointer;
#[doc(hidden)]
pub mod protobuf;
#[doc(hidden)]
pub mod status;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
