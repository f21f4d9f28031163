//! Internal crate, without a stable API: schemas, encodings, patches and field errors of Kubernetes objects.
//!
//! This crate is the lowest layer of `kube-api`. It consists of functions on
//! [`serde_json::Value`]s, with no I/O, no per-kind logic and no server.
//!
//! # Start here
//! - [`decode()`](decode::decode) decodes a request body, and [`patch`] applies JSON, merge and strategic merge patches.
//! - [`schema`] has the types, defaults and merge keys of the built-in kinds at a [`Level`], a Kubernetes minor version.
//! - [`FieldError`](field::FieldError) is a validation error, and [`Error`](error::Error) the error of a request.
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

pub mod budget;
pub mod chunked;
pub mod decode;
mod decode_error;
pub mod error;
pub mod field;
pub mod gates;
mod json_reader;
pub mod json_writer;
mod level;
mod list_item;
mod managed_fields;
pub mod nesting;
pub mod object;
pub mod patch;
pub mod pointer;
pub mod protobuf;
pub mod scanner;
pub mod schema;
pub mod status;
pub mod versioned_object;

pub use level::{Level, default_roles, defaulting_rules};
