//! Connects a joined machine to its cluster: token discovery, TLS bootstrapping and API server failover.
//!
//! The API objects use kubeadm's names, so that an upstream kubelet finds what it expects.

pub(crate) mod ca_rotation;
pub(crate) mod discover;
pub(crate) mod endpoints;
pub(crate) mod epochs;
pub(crate) mod failover;
mod node_client;
pub(crate) mod prepared_tokens;
pub(crate) mod rbac;
pub(crate) mod token_secret;
