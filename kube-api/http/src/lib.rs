//! Internal crate: use `kube-api` instead.
//! The types that all layers of an API server share: its settings, parsed requests, users and response bodies.
//!
//! A layer of `kube-api`, which re-exports it. It opens no socket and touches no store.
//!
//! # Start here
//! | module | purpose |
//! |---|---|
//! | [`config`] | the server's settings |
//! | [`request`] | parses a request's path, query parameters and `Accept` header |
//! | [`user`] | the user who sent a request |
//! | [`body`] | the body of a response |
//!
//! Below these, `format` has the response formats and encodes a single document in each.

pub mod body;
pub mod config;
pub mod request;
pub mod user;

// For the layers of `kube-api` above this one, which are released together with it. Not a public API.
#[doc(hidden)]
pub mod format;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
