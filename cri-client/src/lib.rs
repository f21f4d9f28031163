//! Public crate: a client for the [Container Runtime Interface][cri] (CRI v1), which talks to a container runtime
//! (containerd, CRI-O) over its Unix socket.
//!
//! This crate contains no policy: it starts no pods of its own, never retries and uses no Kubernetes types.
//!
//! # Start here
//!
//! - [`Client`] has one method for each RPC of the runtime and image services, with the kubelet's timeout for it and an
//!   [`Error`] that says what the caller can do.
//! - [`v1`] has the protocol's messages, under the specification's names.
//! - [`streaming`] implements exec, attach and port-forward over the streaming URLs that a runtime returns.
//!
//! ```no_run
//! use cri_client::{Client, v1};
//!
//! # async fn example() -> Result<(), cri_client::Error> {
//! let client = Client::connect("/run/containerd/containerd.sock", Default::default()).await?;
//! let version = client.version(v1::VersionRequest::default()).await?;
//! let sandboxes = client.list_pod_sandbox(v1::ListPodSandboxRequest::default()).await?;
//! println!("{} runs {} pods", version.runtime_name, sandboxes.items.len());
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//!
//! - [`Client`]: the connection and its RPCs (`client.rs`); [`Config`]: timeouts and size limits.
//! - [`Error`]: the error type, with variants grouped by how the caller can react.
//! - [`CallObserver`]: adds metadata to calls and sees their status, for tracing.
//! - [`streaming`]: stdin, stdout, stderr, resize and exit status over a WebSocket; port-forward over SPDY.
//! - [`v1`]: the generated messages; with the feature `server` also the traits that a runtime implements.
//!
//! [cri]: https://github.com/kubernetes/cri-api

mod client;
mod config;
mod error;
mod r#gen;
mod observer;
mod redact;
pub mod streaming;

pub use client::{Client, Events};
pub use config::Config;
pub use error::{Error, Result};
pub use r#gen::runtime_v1 as v1;
pub use observer::{CallObserver, ObserveCall};

/// Items for `kube-node`. They are not API, and may change in any release.
#[doc(hidden)]
pub mod internal {
    /// SPDY, which the kubelet also serves.
    pub mod spdy {
        pub use crate::streaming::spdy::{Headers, Reader, Session, Stream, StreamEnded, Writer};
    }
}

// Dependencies whose types appear in the API.
pub use {bytes, futures, tonic};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
