//! One machine of a Kubernetes cluster, from a typed [`MachineConfig`]: what the program `cluster` does, without its command line.
//!
//! [`run`] founds or resumes a cluster, and [`join`] makes the machine a node of another one's. Both change the host (routes, packet
//! filter, mounts), print their progress, and replace the process by a new start of the same program when its address, its CAs or the
//! cluster's settings change. Linux only.
//!
//! ```no_run
//! use kube_cluster_machine::{self as machine, MachineConfig, Part};
//!
//! fn main() -> std::process::ExitCode {
//!     let mut config = MachineConfig::new("/var/lib/platform");
//!     config.cluster.disable = vec![Part::Ingress];
//!     machine::main(|shutdown| machine::run(config, shutdown))
//! }
//! ```
//!
//! | part | job |
//! |---|---|
//! | [`MachineConfig`], [`Backends`] | the settings, and the caller's own store, runtime, network and plugins |
//! | [`ClusterSettings`] | what all machines agree on, and who owns it |
//! | [`procedure`] | leave, recover, restore and the other steps that destroy something |
//! | [`admin`] | status, backups, certificates, tokens and encryption, beside a machine that runs |

mod addons;
pub mod admin;
mod api_server_names;
mod clean;
mod cni_plugin;
mod config;
mod control_plane;
mod demo_app;
mod disabled;
mod dns;
mod doctor;
mod encryption;
mod fence;
mod ha;
mod health_endpoint;
mod host_setup;
mod in_process;
mod ingress;
mod join;
mod lifecycle;
mod maintenance;
mod mesh;
mod metrics;
mod node;
mod node_name;
mod pki;
mod pod_network;
pub mod procedure;
mod proxy;
mod ranges;
mod readiness;
mod self_check;
mod settings;
mod start;
mod static_pods;
mod storage;
mod store;
mod summary;
mod version;
mod virtual_ips;

pub use clean::clean;
pub use config::{
    Backends, BackupTarget, ControlPlaneConfig, MachineConfig, MaintenanceConfig, NodeConfig, RoleConfig,
    Runtime, Store,
};
pub use doctor::doctor;
pub use ha::CertificateKey;
pub use join::{JoinRequest, has_joined, join};
pub use lifecycle::main;
pub use ranges::AddressRanges;
pub use settings::{ClusterSettings, Part};
pub use start::{run, write_certificates};

/// Parsers of single values, whose errors say what is expected.
pub mod parse {
    pub use crate::config::labels::{label, taint};
    pub use crate::maintenance::quota::parse as store_quota;
    pub use crate::maintenance::s3::url as s3_url;
    pub use crate::node_name::parse as node_name;
}
