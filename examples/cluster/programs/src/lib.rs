//! Internal crate, without a stable API: `kube-apiserver`, `kube-controller-manager`, `kube-scheduler`, `kubelet`,
//! `kube-proxy`, `etcd` and `etcdctl` as functions that accept upstream's flags. Linux only.
//!
//! `kube-cluster` re-exports their entry points in `cli`. The crate turns flags into the configuration of the component
//! crates, and holds none of their logic.
//!
//! # Start here
//! | goal | item |
//! |---|---|
//! | run a component under its upstream name | its `main` in [`binaries`] |
//! | build a `kube-scheduler` with your own plugins | [`scheduler::main`] |
//! | write a program of your own, with logging, signals and leader election | [`roles::main`], [`roles::lead_with`] |
//! | connect it to a cluster, and serve its health | [`client::connect`], [`health::Health`] |
//!
//! # Layers
//! Each layer uses only earlier ones. The crate root re-exports their public modules.
//!
//! | layer | holds |
//! |---|---|
//! | `failure` | the machine's error, and which cause has which kind |
//! | `output` | the log and its format, the components' log files, and progress on the terminal |
//! | `system` | the host and the process: users, host name, node IP, systemd, the allocator and other global state |
//! | `storage` | kubeconfig files, the data and state directories and their locks, and the etcd client and member |
//! | `network` | API clients and their proxies, a node's client certificate, and the health and metrics endpoints |
//! | `flags` | flags that several programs accept: feature gates, TLS, authentication, authorization, audit and encryption |
//! | `node` | the kubelet's backends: the choice of runtime and pod network, image import and the demo image |
//! | [`roles`] | a program's `main`: the tokio runtime, signals, the exit code and leader election |
//! | [`binaries`] | one module for each binary, with its own flags, its configuration file and its startup |

pub mod binaries;
pub mod failure;
mod flags;
mod network;
mod node;
mod output;
pub mod roles;
mod storage;
mod system;

pub use binaries::etcdctl;
pub use binaries::role_arguments;
pub use binaries::scheduler;
pub use flags::audit_flags;
pub use flags::authorizers;
pub use flags::defaulted;
pub use flags::encryption;
pub use flags::etcd_flags;
pub use flags::serving_flags;
pub use flags::stock_flags;
pub use flags::tls_flags;
pub use flags::users;
pub use network::accounts;
pub use network::client;
pub use network::health;
pub use network::node_identity;
pub use network::reach;
pub use network::served;
pub use node::containerd;
pub use node::demo;
pub use node::demo_image;
pub use node::node_role;
pub use node::pod_validation;
pub use output::activity;
pub use output::logging;
pub use output::progress;
pub use output::role_logs;
pub use output::shell;
pub use output::stdio;
pub use output::table;
pub use storage::corruption;
pub use storage::data_dir;
pub use storage::etcd;
pub use storage::json_file;
pub use storage::kubeconfig;
pub use storage::state_dir;
pub use system::allocator::Allocator;
pub use system::allocator::collect_periodically;
pub use system::home;
pub use system::host;
pub use system::process_state;
pub use system::systemd;

/// An etcd-compatible store member for embedding in another process, and the `main` of [`binaries::etcd`].
pub mod etcd_member {
    pub use crate::binaries::etcd::main;
    pub use crate::storage::etcd_member::{
        BoundListener, GroupMember, InitialClusterConfig, MAX_REQUEST_BYTES, identity, listen, mutual_tls,
        pki_dir, serve,
    };
    pub use crate::storage::etcd_member::{MemberRemovedError, client_tls};
}
pub use system::tls_provider::install_tls_provider;
