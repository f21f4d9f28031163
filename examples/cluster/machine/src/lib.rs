//! Runs one machine of a Kubernetes cluster from a typed [`MachineConfig`]. This is the library behind the
//! `cluster` binary, without its command line. Requires the `machine` feature of `kube-cluster`.
//!
//! [`Machine::start`] creates or resumes a cluster, and [`Machine::join`] joins an existing one as a node. Both
//! modify the host (routes, packet filter, mounts). Linux only.
//!
//! ```no_run
//! use kube_cluster_machine::{self as machine, BuiltinComponent, Machine, MachineConfig};
//!
//! fn main() -> std::process::ExitCode {
//!     machine::main(|shutdown| async move {
//!         let mut config = MachineConfig::new("/var/lib/platform");
//!         config.cluster.disable = vec![BuiltinComponent::Ingress];
//!
//!         let machine = Machine::start(config).await?;
//!         println!("{}", machine.client().apiserver_version().await?.git_version);
//!
//!         shutdown.run_until_cancelled(machine.stopped()).await;
//!         Ok(machine.stop().await?)
//!     })
//! }
//! ```
//!
//! [`run`] and [`join`] are for a program that is nothing but the machine: they print its progress, and may
//! re-execute the process.
//!
//! # Start here
//! | item | purpose |
//! |---|---|
//! | [`Machine`] | a running machine: its client, its health and `stop` |
//! | [`MachineConfig`] | the machine's settings, with the [`ClusterSettings`] that all machines share |
//! | [`JoinRequest`] | the cluster to join, from [`admin::ClusterAdminAccess::issue_token`] |
//! | [`CustomBackends`] | your own store, runtime, network and plugins |
//! | [`Error`], [`ErrorKind`] | why an operation failed, as a text and as a class to decide on |
//!
//! Most other types are fields of these. [`admin`] has status, backups, certificates, tokens and encryption;
//! [`procedure`] has leave, recover, restore and the other destructive operations; and [`named`] runs clusters of
//! several real nodes on one host.
//!
//! # Layers
//! Each layer uses only earlier ones.
//!
//! | layer | holds |
//! |---|---|
//! | `config` | the caller's settings, and their validation |
//! | `state` | the data directory and its records |
//! | `host` | facts about the host, and changes to it |
//! | `resolve` | the merge of those three into the values that a machine runs with |
//! | `components` | store, control plane, node, DNS, ingress and addons |
//! | `procedures` | join, leave, restore and the admin commands |
//! | `machine` | start, restart and stop |
//! | `named` | several machines, each in its own namespaces |
//! | `entry` | `main`, and the dispatch to helper processes |

mod components;
mod config;
mod entry;
mod host;
mod machine;
pub mod named;
mod procedures;
mod resolve;
mod state;

#[doc(hidden)]
pub use components::health::set_build;
pub use components::health::{Condition, MachineHealth};
pub use config::{
    BackupTarget, BuiltinComponent, CertificateKey, ClusterCidrs, ClusterSettings, ComponentOptions,
    ControlPlaneConfig, CustomBackends, JoinRequest, MachineConfig, MaintenanceConfig, NodeConfig, Runtime,
    Store,
};
pub use entry::{main, main_with, run_helper};
#[doc(hidden)]
pub use host::executable::allow_upgrades;
#[doc(hidden)]
pub use host::neighbors::refuse_copy_of_running;
pub use host::severity::Severity;
#[doc(inline)]
pub use kube_cluster_programs::failure::ErrorKind;
pub use machine::handle::Machine;
pub use machine::program::{join, run};
pub use machine::start::write_certificates;
pub use procedures::admin;
#[doc(hidden)]
pub use procedures::admin::status::format_table;
pub use procedures::clean::{clean, force_clean};
#[doc(hidden)]
pub use procedures::doctor::{DoctorOptions, doctor_with};
pub use procedures::error::Error;
pub use state::joined::{has_joined, saved_log_flags};
#[doc(hidden)]
pub use state::rollout::rejected_settings;

/// Procedures that change a machine's cluster membership or replace its data.
///
/// Each procedure reads the current state, plans its steps with a pure function that may refuse, and applies
/// the steps in order. `dry_run` prints the steps instead. After an interruption, repeating the call
/// completes the procedure.
pub mod procedure {
    pub use crate::procedures::report::Report;
    pub use crate::procedures::{
        CaRotationPhase, CaRotationProcedure, LeaveProcedure, QuorumRecoveryProcedure, Restore,
        RolloutAction, RolloutProcedure, UninstallProcedure, UpgradeProcedure, VersionUpgradeProcedure,
    };
}

/// Parsers for individual configuration values. Their errors describe the expected format.
pub mod parse {
    pub use crate::config::domain::parse as cluster_domain;
    pub use crate::config::labels::{label, taint};
    pub use crate::config::maintenance::parse_s3_url as s3_url;
    pub use crate::config::node_name::parse as node_name;
    pub use crate::config::store_quota::parse as store_quota;
    #[doc(hidden)]
    pub use crate::config::validation::{check_backup_interval, check_ip_range, parse_san as san};
}
