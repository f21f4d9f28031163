//! Internal crate: use `kube-api` instead.
//! The API server's storage layer: storage keys, the watch cache, response encodings and encryption at rest.
//!
//! This crate is a layer of `kube-api`, which re-exports it. It does no authorization, admission or validation.
//!
//! - [`encrypt`] wraps a store according to an `EncryptionConfiguration`.
//! - `keys` builds storage keys, `cache` is the watch cache, and `encode` encodes responses. `survey` checks
//!   a store before the first write, `level` records its Kubernetes version, `stock` translates to upstream's
//!   keys and encodings, `reload` watches configuration files, and `grpc` calls plugins.

pub mod encrypt;

// These modules were released under this crate's name.
#[doc(hidden)]
pub use kube_api_http::{body, config, request, user};

// Not a public API: only for the higher `kube-api` crates, which are released together with this one.
#[doc(hidden)]
pub mod cache;
#[doc(hidden)]
pub mod encode;
#[doc(hidden)]
pub mod grpc;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod level;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod reload;
#[doc(hidden)]
pub mod stock;
#[doc(hidden)]
pub mod store_lookup;
#[doc(hidden)]
pub mod stored;
#[doc(hidden)]
pub mod survey;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
