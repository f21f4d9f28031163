//! What the binaries share: the wiring of each role, the demo program, and progress on the terminal.
//!
//! Nothing here decides anything about a cluster; that is in the crates. This is where versions are picked,
//! flags are read, a log subscriber is installed, and the parts of a cluster get their rights.

pub mod accounts;
pub mod agents;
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
pub mod volumes;

// What is a program here and there names this crate as programs do.
extern crate self as examples;

pub use allocator::Allocator;

/// Why a binary ends early: for a person to read.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
