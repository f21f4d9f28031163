//! Internal crate: use `kube-store` instead.
//! Asymmetric keys that sign and verify JSON Web Tokens. Algorithms have their `alg` names from RFC 7518 and
//! RFC 8037.
//!
//! This crate does not parse tokens or check claims, and the caller decides which algorithms to allow.
//!
//! As the lowest crate that uses rustls, it also selects the [`crypto_provider`] for the TLS of all others, and
//! accepts their TLS connections.
//!
//! # Start here
//! [`SigningKey`] signs, and [`VerifyingKey`] verifies; each has a module of its name. `provider` and `key_exchange`
//! have the TLS part.

mod integer;
mod key_exchange;
mod provider;
mod signing_key;
mod verifying_key;

#[doc(hidden)]
pub use key_exchange::accept_tls;
pub use provider::crypto_provider;
pub use signing_key::SigningKey;
pub use verifying_key::{EcdsaCurve, VerifyingKey};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
