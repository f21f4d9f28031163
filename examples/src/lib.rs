//! The `cluster` and component binaries. Their code is in [`kube_cluster::cli`], which this crate re-exports.

pub use kube_cluster::cli::{
    Allocator, Failure, accounts, agents, audit_flags, client, cluster, cores, deciders, demo, demo_image,
    encryption, etcd, etcd_member, etcdctl, gated_network, health, kubeconfig, machine, node_identity,
    node_role, pod_validation, programs, progress, reach, rights, role_logs, roles, scheduler, served,
    serving_flags, state_dir, stock_flags, tls_flags, users, volumes,
};
