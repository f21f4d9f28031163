//! Public crate: an embeddable Kubernetes cluster, with the API server, controllers, scheduler and nodes in one process, and
//! pluggable backends.
//!
//! [`Cluster::builder`] composes the components. [`TestCluster`] is a cluster for tests, with simulated
//! nodes, fault injection and paused time. The crate opens no files or sockets unless configured to, and
//! installs no log subscriber or signal handler.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> kube_cluster::Result<()> {
//! use kube_cluster::k8s_openapi::api::core::v1::Node;
//! use kube_cluster::{Cluster, kube::Api};
//!
//! let cluster = Cluster::builder().simulated_nodes(2).start().await?;
//! let nodes = Api::<Node>::all(cluster.admin()).list(&Default::default()).await?;
//! assert_eq!(nodes.items.len(), 2);
//! cluster.stop().await
//! # }
//! ```
//!
//! # Start here
//! | Goal | Type |
//! |---|---|
//! | Test an operator or a manifest | [`TestCluster`] |
//! | Run a cluster inside a program | [`Builder`], which starts a [`Cluster`] |
//! | Add a node with your own runtime | [`Node`] |
//! | Run a real cluster on a host, as the `cluster` binary does (PKI, pod network, join, backups) | `machine::Machine` and `machine::MachineConfig` |
//! | Offer the complete command line of the `cluster` binary | `cli::cluster::CliRunner` |
//! | Handle a failure | [`Error`]; for a real cluster, `machine::ErrorKind` |
//!
//! `Machine` and `CliRunner` accept your own backends as `machine::CustomBackends`.
//!
//! # Your own parts
//! | Extension | Registered with |
//! |---|---|
//! | A storage backend: [`Store`](kube_store::Store) | [`Builder::store`] |
//! | API kinds, admission plugins, in-process webhooks | [`Builder::kinds`], [`Builder::admission`], [`Builder::webhook`] |
//! | Custom controllers | [`Builder::controller`] |
//! | Scheduler plugins | [`Builder::scheduler_plugin`] |
//! | [`Runtime`](kube_node::seam::Runtime), [`StoragePlugin`](kube_node::seam::StoragePlugin), [`Dataplane`](kube_netproxy::Dataplane) | [`Node`] |
//! | [`NetworkPlugin`](kube_node::seam::NetworkPlugin) | The container runtime, which calls the plugin: `Node::embedded` |
//!
//! [`wrap`] helps to decorate an existing store or runtime. All component crates are re-exported, as are
//! `kube`, `k8s_openapi` and the other crates whose types appear in the API, so an application needs only this
//! crate and tokio.
//!
//! # Add-ons
//! [`Builder::dns`], `Builder::ingress` and [`Builder::metrics_api`] each start an add-on, with its RBAC roles and
//! other API objects. A [`Node`] with real containers enforces NetworkPolicies, or refuses the pods that they select.
//!
//! # Features
//! | Cargo feature | Enables |
//! |---|---|
//! | `testing` (default) | [`TestCluster`], and the `testing` module of each component crate |
//! | `v1_37` (default), `v1_36`, `v1_35` | The matching Kubernetes version of `k8s-openapi` |
//! | `embedded` | The embedded container runtime |
//! | `ingress` | The built-in ingress controller |
//! | `backup` | The `backup` module: backup files, retention and restore |
//! | `s3` | Copying backups to an S3 bucket |
//! | `rocksdb` | The RocksDB storage engine |
//! | `check` | The `check` module, which validates manifests without a cluster |
//! | `plan` | The `plan` module, which answers capacity questions by simulation |
//! | `machine` | The `machine` module, which runs a cluster node on a real host |
//! | `cli` | The entry points of `cluster`, `kubelet` and the other binaries |
//!
//! # Rules
//! - Components are API clients that use their upstream identities, and are subject to the Node authorizer
//!   and RBAC.
//! - If a component fails, the cluster stops, and [`Cluster::wait`] and [`Cluster::stop`] return the
//!   component's error.
//! - Dropping the last clone of a [`Cluster`] stops the cluster.
//!
//! # Layers
//! Each part uses only earlier ones.
//!
//! | Part | Holds |
//! |---|---|
//! | Crate `compose` | The components composed in one process, the add-ons, and the test cluster |
//! | Crate `backup` | The backup file format, its encryption and retention, and S3 |
//! | Crate `programs` | The binaries with upstream's names and flags, logging, and process setup |
//! | Crate `machine` | One machine of a real cluster: its data directory, host setup, join and procedures |
//! | Module `check` | Validation of manifests without a cluster |
//! | Module `plan` | Capacity planning |
//! | Module `cli` | The flags, configuration file and subcommands of `cluster` |

#[cfg(feature = "check")]
pub mod check;
#[cfg(feature = "cli")]
pub mod cli;
#[cfg(feature = "plan")]
pub mod plan;

#[cfg(feature = "backup")]
pub use kube_cluster_backup as backup;
#[cfg(feature = "ingress")]
pub use kube_cluster_compose::IngressController;
pub use kube_cluster_compose::{
    Builder, Cluster, ClusterDnsServer, ComponentAssembler, Error, Failure, NetworkPolicyEnforcer, Node,
    Result, RunningNode, StartingCluster, TaskSupervisor, store::config as store_config, wrap,
};
#[cfg(feature = "testing")]
pub use kube_cluster_compose::{testing, testing::TestCluster};
#[cfg(feature = "machine")]
pub use kube_cluster_machine as machine;
// Dependencies whose types appear in the API.
pub use kube_api::{async_trait, bytes, futures, http, ipnet, jiff, rustls, serde_json, tokio_util, tower};
pub use {k8s_openapi, kube, kube_api, kube_ctrl, kube_netproxy, kube_node, kube_sched, kube_store};

/// The types that configure an [`IngressController`].
#[cfg(feature = "ingress")]
pub mod ingress {
    pub use kube_cluster_compose::cores::PerCoreRuntimes;
    pub use kube_cluster_compose::ingress::{Config, Identity, IngressProxy};
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
