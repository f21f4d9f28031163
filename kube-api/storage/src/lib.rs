//! How an API server keeps objects: store keys, the watch cache, response encodings and encryption at rest.
//!
//! A layer of `kube-api`, which re-exports it. It authorizes, admits and validates nothing.
//!
//! - [`encrypt`] wraps a store as an `EncryptionConfiguration` says.
//! - [`request`] parses URLs and options, [`user`] is who sent a request, and [`body`] the body of a response.
//! - [`config`] has the settings of a server.
//! - `keys` says where an object is stored, `cache` is the watch cache, `encode` writes responses; `survey` checks a store before the
//!   first write, `level` records its level, `stock` translates to upstream's keys and encodings, and `reload` follows configuration files.

pub mod body;
pub mod config;
pub mod encrypt;
pub mod request;
pub mod user;

// For the layers of `kube-api` above this one, which are released together with it. Not a public API.
#[doc(hidden)]
pub mod cache;
#[doc(hidden)]
pub mod encode;
#[doc(hidden)]
pub mod keys;
#[doc(hidden)]
pub mod level;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod reload;
#[doc(hidden)]
pub mod services;
#[doc(hidden)]
pub mod stock;
#[doc(hidden)]
pub mod stored;
#[doc(hidden)]
pub mod survey;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
