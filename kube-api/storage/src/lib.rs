//! Internal crate, without a stable API: the keys, watch cache, encodings and encryption at rest of an API server.
//!
//! This crate is a layer of `kube-api`. It does no authorization, admission or validation.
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

pub mod cache;
pub mod encode;
pub mod encrypt;
pub mod grpc;
pub mod keys;
pub mod level;
pub mod metrics;
pub mod reload;
pub mod stock;
pub mod store_lookup;
pub mod stored;
pub mod survey;
