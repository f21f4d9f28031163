//! A cluster's CA, certificates and kubeconfigs ([`pki`]), and its service account tokens ([`token`]).
//!
//! A layer of `kube-api`, which re-exports it. It opens no connection and decides no permissions.

pub mod pki;
pub mod token;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
