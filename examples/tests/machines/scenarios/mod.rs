//! One module for each part of `.ci/long`.

mod containerd;
mod developing;
mod etcd;
mod kubeadm;
mod lifetime;
mod nat;
mod node_balancers;
mod operating;
mod rollback;
mod rollout;
mod scrape_targets;
mod status;
mod store;
mod tenants;
mod tutorials;
mod unattended;
mod undo;
mod volumes;
mod workloads;
