//! Runs one machine of a Kubernetes cluster from a typed [`MachineConfig`]. This is the library behind the
//! `cluster` binary, without its command line.
//!
//! [`run`] creates or resumes a cluster, and [`join`] joins the machine to an existing cluster as a node.
//! Both modify the host (routes, packet filter, mounts), print their progress, and re-execute the process
//! when its address, its CAs or the cluster's settings change. Linux only.
//!
//! ```no_run
//! use kube_cluster_machine::{self as machine, MachineConfig, BuiltinComponent};
//!
//! fn main() -> std::process::ExitCode {
//!     let mut config = MachineConfig::new("/var/lib/platform");
//!     config.cluster.disable = vec![BuiltinComponent::Ingress];
//!     machine::main(|shutdown| machine::run(config, shutdown))
//! }
//! ```
//!
//! | item | purpose |
//! |---|---|
//! | [`MachineConfig`], [`CustomBackends`] | the machine's settings, and the caller's custom store, runtime, network and plugins |
//! | [`ClusterSettings`] | the settings that all machines share, and their ownership |
//! | [`procedure`] | leave, recover, restore and other destructive operations |
//! | [`admin`] | status, backups, certificates, tokens and encryption, for a machine that is running |

mod addons;
pub mod admin;
mod api_server_names;
mod clean;
mod cni_plugin;
mod config;
mod control_plane;
mod data_dir;
mod demo_app;
mod disabled;
mod dns;
mod doctor;
mod encryption;
mod fence;
mod ha;
mod health;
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
mod rootless;
mod self_check;
mod settings;
mod start;
mod static_pods;
mod storage;
mod store;
mod summary;
mod version;
mod virtual_ips;

#[doc(hidden)]
#[deprecated(note = "renamed to `BuiltinComponent`")]
pub use self::BuiltinComponent as Part;
pub use clean::clean;
pub use config::{
    BackupTarget, ComponentOptions, ControlPlaneConfig, CustomBackends, MachineConfig, MaintenanceConfig,
    NodeConfig, Runtime, RuntimeSelection, Store,
};
#[doc(hidden)]
pub use data_dir::refuse_copy_of_running;
pub use doctor::{DoctorOptions, doctor, doctor_with};
pub use ha::CertificateKey;
#[doc(hidden)]
pub use health::set_build;
pub use join::{JoinRequest, has_joined, join, saved_log_flags};
pub use lifecycle::{main, main_with};
pub use ranges::ClusterCidrs;
pub use settings::{BuiltinComponent, ClusterSettings};
pub use start::{run, write_certificates};

/// Parsers for individual configuration values. Their errors describe the expected format.
pub mod parse {
    pub use crate::config::labels::{label, taint};
    pub use crate::maintenance::quota::parse as store_quota;
    pub use crate::maintenance::s3::url as s3_url;
    pub use crate::node_name::parse as node_name;
    pub use crate::settings::domain::parse as cluster_domain;
}
