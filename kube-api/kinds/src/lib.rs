//! The kinds of a Kubernetes API, each with its defaults, validation and printer columns.
//!
//! This crate is a layer of `kube-api`, which re-exports it. It has no storage or HTTP server, so a linter or
//! an admission webhook can use it on its own.
//!
//! # Start here
//! - [`Kinds`](kinds::Kinds) is the table of kinds, and a [`Kind`](kinds::Kind) defaults and validates objects.
//! - [`Kind::from_crd`](kinds::Kind::from_crd) builds the kinds of a custom resource.
//! - [`Strategy`](kinds::Strategy) adds a kind's own rules, and [`Converter`](convert::Converter) converts its versions.
//! - [`table()`](table::table) prints objects as `kubectl get` does.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `labels`, `json_path`, `shared_map`, `admission_context` | label and annotation checks, JSONPath, a copy-on-write map, a request's warnings |
//! | `columns` | the printer columns of each built-in kind |
//! | `rules` | the CEL validation rules of CRDs |
//! | `crd` | validation of CRDs; pruning, defaulting and validation by their schemas |
//! | [`kinds`] | the built-in kinds, with their defaults and strategies (`rules`) and validation (`validate`) |
//! | [`convert`], [`lookup`] | the traits for version conversion and for reading other objects |
//! | [`table`] | `Table` and `PartialObjectMetadata` responses |
//! | `custom_resource` | the kinds and the strategy that a CRD defines |
//! | `apply` | server-side apply and field managers |
//!
//! The exception is that `kinds`, `convert` and `lookup` refer to each other: a kind names its converter, which may
//! look up other kinds.

mod columns;
pub mod convert;
mod json_path;
pub mod kinds;
pub mod lookup;
pub mod table;

// Not a public API: only for the higher `kube-api` crates, which are released together with this one.
#[doc(hidden)]
pub mod admission_context;
#[doc(hidden)]
pub mod apply;
#[doc(hidden)]
pub mod crd;
#[doc(hidden)]
pub mod custom_resource;
mod labels;
mod rules;
#[doc(hidden)]
pub mod shared_map;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
