//! Internal crate: use `kube-api` instead.
//! Schemas and encodings of Kubernetes objects: JSON, YAML, CBOR and protobuf, plus patches, selectors and
//! field errors.
//!
//! This crate is the lowest layer of `kube-api`, which re-exports it. It consists of functions on
//! [`serde_json::Value`]s, with no I/O, no per-kind logic and no server.
//!
//! # Start here
//! - [`decode()`](decode::decode) decodes a request body, and [`patch`] applies JSON, merge and strategic merge patches.
//! - [`schema`] has the types, defaults and merge keys of the built-in kinds at a [`Level`], a Kubernetes minor version.
//! - [`FieldError`](field::FieldError) is a validation error, and [`Error`](error::Error) the error of a request.
//! - [`selector`] parses and matches label and field selectors; [`names`] validates DNS labels and the like.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `scanner`, `pointer`, `nesting`, `managed_fields` | scanning JSON text, field lookup, depth limits, the order of `managedFields` |
//! | `budget`, `json_reader` | the memory budget of a request, and building values within it |
//! | [`field`], `decode_error`, [`error`], `status` | errors, and their HTTP codes and `Status` objects |
//! | `level`, [`schema`], [`gates`] | Kubernetes versions, their schemas (generated into `schemas/`) and feature gates |
//! | `list_item`, `protobuf` | the items of encoded lists, and the protobuf encoding |
//! | `json_writer`, `chunked` | JSON output in upstream's field order, and lists in chunks |
//! | [`decode`], [`patch`] | request bodies and patches |
//! | `versioned_object`, `object` | the stored form of an object |

pub mod decode;
mod decode_error;
pub mod error;
pub mod field;
pub mod gates;
mod json_reader;
mod level;
mod list_item;
mod managed_fields;
pub mod patch;
pub mod schema;

pub use kube_api_values::{names, selector};
pub use level::Level;

// Not a public API: only for the higher `kube-api` crates, which are released together with this one.
#[doc(hidden)]
pub mod budget;
#[doc(hidden)]
pub mod chunked;
#[doc(hidden)]
pub mod json_writer;
#[doc(hidden)]
pub mod nesting;
#[doc(hidden)]
pub mod object;
#[doc(hidden)]
pub mod pointer;
#[doc(hidden)]
pub mod protobuf;
#[doc(hidden)]
pub mod scanner;
#[doc(hidden)]
pub mod status;
#[doc(hidden)]
pub mod versioned_object;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
