//! Internal crate, without a stable API: a cluster's CA, certificates, kubeconfigs and service account tokens.
//!
//! This crate is a layer of `kube-api`. It does no networking and no authorization.
//!
//! # Start here
//! - [`pki`] issues certificates, writes kubeconfigs and rotates the CA. Begin with [`Pki`](pki::Pki).
//! - [`token`] signs and verifies service account tokens with their [`Claims`](token::Claims).

pub mod pki;
pub mod token;
