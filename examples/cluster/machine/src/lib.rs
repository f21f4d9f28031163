//! Internal crate, which `kube-cluster` re-exports as `machine` (feature `machine`): runs one machine of a Kubernetes
//! cluster from a typed [`MachineConfig`]. This is the library behind the `cluster` binary, without its
//! command line.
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
//! Most other types are fields of these. [`admin`] has status, certificates, tokens and encryption;
//! [`procedure`] has backup, restore, leave and the other operations with several steps; and [`named`] runs clusters of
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
#[doc(hidden)]
pub mod internal;
mod machine;
pub mod named;
mod procedures;
mod resolve;
mod state;

pub use components::health::{Condition, MachineHealth};
pub use config::{
    BackupTarget, BuiltinComponent, CertificateKey, ClusterCidrs, ClusterSettings, ComponentOptions,
    ControlPlaneConfig, CustomBackends, JoinRequest, MachineConfig, MaintenanceConfig, NodeConfig,
    RuntimeChoice, StoreChoice,
};
pub use entry::{main, run_helper};
pub use host::severity::Severity;
#[doc(inline)]
pub use kube_cluster_programs::{
    etcd::EtcdOptions,
    failure::{Error, ErrorKind},
    node_role::{CniOptions, ImageOptions},
};
#[doc(inline)]
pub use kube_node::internal::{BootstrapToken, KeyHash, network::mesh::Mode as PodNetworkMode};
pub use machine::handle::Machine;
pub use machine::program::{join, run};
pub use machine::start::write_certificates;
pub use procedures::clean::clean;
pub use procedures::doctor::{Finding, doctor};
pub use state::joined::has_joined;

/// Administrative operations on a machine's data directory or its running cluster. None of them prints.
///
/// | subject | item |
/// |---|---|
/// | status | [`StatusReport::read`](admin::StatusReport::read) |
/// | tokens, volumes and the encryption of Secrets | [`ClusterAdminAccess`](admin::ClusterAdminAccess) |
/// | certificates | [`certificates`](admin::certificates), [`rotate_certificates`](admin::rotate_certificates) |
/// | the next start | [`validate_config`](admin::validate_config), [`adopt_cluster`](admin::adopt_cluster) |
pub mod admin {
    #[doc(inline)]
    pub use kube_cluster_compose::certificates::{Certificate, CertificateFile};

    pub use crate::procedures::admin::{
        ClusterAdminAccess, EncryptionStatus, IssuedToken, JoinRole, MachineStatus, NodeCondition,
        StatusReport, TokenInfo, VolumeInfo, adopt_cluster, certificates, rotate_certificates,
        validate_config,
    };
}

/// Procedures that back up a machine, change its cluster membership or replace its data.
///
/// A procedure that changes the machine reads the current state, plans its steps with a pure function that may refuse,
/// and applies the steps in order. With `dry_run`, its report only lists them. After an interruption, repeating the
/// call completes the procedure.
pub mod procedure {
    pub use crate::procedures::report::Report;
    pub use crate::procedures::{
        Backup, CaRotationPhase, CaRotationProcedure, LeaveProcedure, QuorumRecoveryProcedure, Restore,
        TakenBackup, UninstallProcedure, UpgradeProcedure, VersionUpgradeProcedure,
    };
}
