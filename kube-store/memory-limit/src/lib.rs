//! Internal crate: use `kube-store` instead.
//! Finds the memory that this process may use. It measures and limits nothing itself.
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`memory_limit`] | the bytes from which caches, queues and the store's quota take their shares |
//! | [`cgroup_memory_limit`] | the limit of one cgroup |

mod limit;

pub use limit::{cgroup_memory_limit, memory_limit};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
