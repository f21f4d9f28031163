//! Internal crate: use `kube-api` instead.
//! A cluster's CA, certificates and kubeconfigs ([`pki`]), and its service account tokens ([`token`]).
//!
//! This crate is a layer of `kube-api`, which re-exports it. It does no networking and no authorization.
//!
//! # Start here
//! - [`pki`] issues certificates, writes kubeconfigs and rotates the CA. Begin with [`Pki`](pki::Pki).
//! - [`token`] signs and verifies service account tokens with their [`Claims`](token::Claims).

pub mod pki;
pub mod token;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
