//! Internal crate, without a stable API: the settings, parsed requests, users and response bodies of an API server.
//!
//! A layer of `kube-api`. It opens no socket and touches no store.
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
mod build_error;
pub mod config;
mod endpoint_reconciler;
pub mod format;
pub mod request;
pub mod user;

pub use build_error::BuildError;
pub use endpoint_reconciler::EndpointReconciler;
