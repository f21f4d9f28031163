//! Internal crate: use `kube-api` instead.
//! The API server's storage layer: storage keys, the watch cache, response encodings and encryption at rest.
//!
//! This crate is a layer of `kube-api`, which re-exports it. It does no authorization, admission or validation.
//!
//! # Start here
//! [`Encryption`](encrypt::Encryption) holds the keys of an `EncryptionConfiguration`. The other modules serve only
//! `kube-api`.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `metrics`, `reload`, `grpc` | metric types, reloading of configuration files, calls to plugins |
//! | `keys`, `stored`, `store_lookup` | storage keys, and reading single objects |
//! | `level`, `stock` | the store's Kubernetes version, and translation to upstream's keys and encodings |
//! | [`encrypt`] | encryption at rest, with local keys or a KMS provider |
//! | `survey` | the check of a store before the first write |
//! | `cache` | the watch cache: lists, watches, bookmarks and indexes |
//! | `encode` | responses, lists and watch events in the client's format |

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
