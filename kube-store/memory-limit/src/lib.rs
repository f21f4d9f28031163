//! Internal crate: use `kube-store` instead.
//! Finds the memory that this process may use. It measures and limits nothing itself.
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`memory_limit`] | the bytes from which caches, queues and the store's quota take their shares |

mod limit;

pub use limit::memory_limit;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
