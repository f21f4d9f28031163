//! The programs `cluster`, `kubelet`, `kube-apiserver` and the others as functions: flags, logs, signals, join, HA, static pods (feature `cli`).
//!
//! Linux only. Each binary is a `main` that calls [`cluster::main`] or one of [`programs`].

pub mod cluster;

pub use kube_cluster_compose::{Failure, cores, gated_network, kubelets as agents, rbac as rights, volumes};
pub use kube_cluster_programs::{
    Allocator, accounts, audit_flags, authorizers as deciders, binaries as programs, client, demo,
    demo_image, encryption, etcd, etcd_member, etcdctl, health, host as machine, kubeconfig, node_identity,
    node_role, pod_validation, progress, reach, role_logs, roles, scheduler, served, serving_flags,
    state_dir, stock_flags, tls_flags, users,
};
