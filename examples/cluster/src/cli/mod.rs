//! The `cluster`, `kubelet`, `kube-apiserver` and other binaries as library functions, including flags,
//! logging, signal handling, join, HA and static pods. Requires the `cli` feature.
//!
//! Linux only. Each binary's `main` calls [`cluster::main`] or an entry point in [`programs`].

pub mod cluster;

pub use kube_cluster_compose::{Failure, cores, kubelets, rbac, volumes};
#[doc(hidden)]
pub use kube_cluster_programs::install_tls_provider;
pub use kube_cluster_programs::{
    Allocator, accounts, audit_flags, authorizers, binaries as programs, client, demo, demo_image,
    encryption, etcd, etcd_member, etcdctl, health, host as machine, kubeconfig, logging, node_identity,
    node_role, pod_validation, progress, reach, role_logs, roles, scheduler, served, serving_flags,
    state_dir, stock_flags, tls_flags, users,
};
