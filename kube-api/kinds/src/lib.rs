//! The kinds of a Kubernetes API: one row a kind, with its defaults, validation and printer columns.
//!
//! A layer of `kube-api`, which re-exports it. It stores and serves nothing, so a linter or an admission webhook can use it alone.
//!
//! - [`kinds`] has the table of built-in kinds, and [`Kind::from_crd`](kinds::Kind::from_crd) for your own.
//! - [`table`] prints objects as `kubectl get` does.
//! - [`convert`] is the seam for conversion between versions, and [`lookup`] what a converter may read.
//! - `crd` validates CRDs and custom resources, `rules` their CEL rules; `apply` is server-side apply and field managers.

pub mod convert;
pub mod kinds;
pub mod lookup;
pub mod table;

// For the layers of `kube-api` above this one, which are released together with it. Not a public API.
#[doc(hidden)]
pub mod apply;
#[doc(hidden)]
pub mod crd;
#[doc(hidden)]
pub mod notes;
mod rules;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
