//! The kinds of a Kubernetes API, each with its defaults, validation and printer columns.
//!
//! This crate is a layer of `kube-api`, which re-exports it. It has no storage or HTTP server, so a linter or
//! an admission webhook can use it on its own.
//!
//! - [`kinds`] has the table of built-in kinds, and [`Kind::from_crd`](kinds::Kind::from_crd) for custom resources.
//! - [`table`] prints objects as `kubectl get` does.
//! - [`convert`] is the extension point for conversion between API versions, and [`lookup`] gives converters
//!   read access to objects.
//! - `crd` validates CRDs and custom resources, `rules` evaluates their CEL rules, and `apply` implements
//!   server-side apply and field managers.

pub mod convert;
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
mod rules;
#[doc(hidden)]
pub mod shared_map;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
