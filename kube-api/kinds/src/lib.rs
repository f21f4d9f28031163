//! Internal crate, without a stable API: defaults, validation and printer columns of Kubernetes kinds and CRDs.
//!
//! This crate is a layer of `kube-api`. It has no storage or HTTP server.
//!
//! # Start here
//! - [`Kinds`](kinds::Kinds) is the table of kinds, and a [`Kind`](kinds::Kind) defaults and validates objects.
//! - [`Kind::from_crd`](kinds::Kind::from_crd) builds the kinds of a custom resource.
//! - [`Strategy`](kinds::Strategy) adds a caller's rules, and [`Converter`](convert::Converter) converts its versions.
//! - [`table()`](table::table) prints objects as `kubectl get` does.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `labels`, `json_path`, `shared_map` | label and annotation checks, JSONPath, a copy-on-write map |
//! | `columns` | the printer columns of each built-in kind |
//! | `rules` | the CEL validation rules of CRDs |
//! | `crd` | validation of CRDs; pruning, defaulting and validation by their schemas |
//! | [`kinds`] | the built-in kinds, with their defaults and hooks (`rules`) and validation (`validate`) |
//! | [`convert`], [`lookup`] | the traits for version conversion and for reading other objects |
//! | [`table`] | `Table` and `PartialObjectMetadata` responses |
//! | `custom_resource` | the kinds and the rules that a CRD defines |
//! | `apply` | server-side apply and field managers |
//!
//! The exception is that `kinds`, `convert` and `lookup` refer to each other: a kind names its converter, which may
//! look up other kinds.

pub mod apply;
mod columns;
pub mod convert;
pub mod crd;
pub mod custom_resource;
mod json_path;
pub mod kinds;
mod labels;
pub mod lookup;
mod rules;
pub mod shared_map;
pub mod table;
