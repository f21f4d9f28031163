//! The `cluster` and component binaries. Their code is in [`kube_cluster::cli`], which this crate re-exports.

pub use kube_cluster::cli::{
    Allocator, Failure, accounts, audit_flags, authorizers, client, cluster, cores, demo, demo_image,
    encryption, etcd, etcd_member, etcdctl, health, kubeconfig, kubelets, machine, node_identity, node_role,
    pod_validation, programs, progress, rbac, reach, role_logs, roles, scheduler, served, serving_flags,
    state_dir, stock_flags, tls_flags, users, volumes,
};

#[doc(hidden)]
pub use kube_cluster::cli::{authorizers as deciders, kubelets as agents, rbac as rights};
