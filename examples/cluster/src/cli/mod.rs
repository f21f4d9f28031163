//! The programs `cluster`, `kubelet`, `kube-apiserver` and the others as functions: flags, logs, signals, join, HA, static pods (feature `cli`).
//!
//! Linux only. Each binary is a `main` that calls one of [`programs`].

pub mod accounts;
mod allocator;
pub mod audit_flags;
pub mod client;
pub mod cluster;
pub mod cores;
pub mod deciders;
pub mod demo;
pub mod demo_image;
pub mod encryption;
pub mod etcd;
pub mod etcd_member;
pub mod etcdctl;
pub mod gated_network;
pub mod health;
pub mod kubeconfig;
pub mod machine;
pub mod node_identity;
pub mod node_role;
pub mod pod_validation;
pub mod programs;
pub mod progress;
pub mod reach;
pub mod rights;
pub mod role_logs;
pub mod roles;
pub mod scheduler;
pub mod served;
pub mod serving_flags;
pub mod state_dir;
pub mod stock_flags;
mod systemd;
pub mod tls_flags;
pub mod users;

pub use crate::{kubelets as agents, volumes};
pub use allocator::Allocator;

/// Why a binary ends early: for a person to read.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
