//! A whole Kubernetes cluster as a value: the API server, the controllers, the scheduler and nodes in one process, over your backends.
//!
//! [`Cluster::builder`] composes the roles; [`TestCluster`] is the same for tests, with simulated nodes, fault injection and paused time.
//! The crate opens no file and no socket unless asked, installs no log subscriber and handles no signal.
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
//! # Your own parts
//! | part | where it goes |
//! |---|---|
//! | [`Store`](kube_store::Store) | [`Builder::store`] |
//! | kinds, admission plugins, in-process webhooks | [`Builder::kinds`], [`Builder::admission`], [`Builder::webhook`] |
//! | controllers | [`Builder::controller`] |
//! | scheduler plugins | [`Builder::scheduler_plugin`] |
//! | [`Runtime`](kube_node::seam::Runtime), [`StoragePlugin`](kube_node::seam::StoragePlugin), [`Dataplane`](kube_netproxy::Dataplane) | [`Node`] |
//! | [`NetworkPlugin`](kube_node::seam::NetworkPlugin) | the runtime, which calls it: `Node::embedded` |
//!
//! [`wrap`] puts a store or runtime in front of another one. Every role's crate is re-exported, as are `kube` and `k8s_openapi`, so this is
//! the only dependency that a program needs beside tokio.
//!
//! # Add-ons
//! [`Builder::dns`], `Builder::ingress`, [`Builder::network_policies`] and [`Builder::metrics_api`] each start one, with its roles and objects.
//!
//! # A real cluster
//! | you want | use |
//! |---|---|
//! | all that the program `cluster` does (PKI, pod network, join, backups), from a typed configuration | `machine::run` with a `machine::MachineConfig` |
//! | that program's whole command line | `cli::cluster::Runner` |
//!
//! Both take your `machine::Backends`.
//!
//! # Features
//! | feature | what it adds |
//! |---|---|
//! | `testing` (default) | [`TestCluster`] |
//! | `v1_37` (default), `v1_36`, `v1_35` | selects that version of `k8s-openapi` |
//! | `embedded` | the embedded container runtime |
//! | `ingress` | the ingress |
//! | `backup` | module `backup`: backup files, their retention, and restore |
//! | `s3` | copies of backups in an S3 bucket |
//! | `machine` | module `machine`: a real machine of a cluster |
//! | `cli` | the programs `cluster`, `kubelet` and the others |
//!
//! # Rules
//! - Components are API clients with their stock identities, under the Node authorizer and RBAC.
//! - A component that fails stops the cluster; [`Cluster::wait`] and [`Cluster::stop`] return its error.
//! - Dropping the last clone of a [`Cluster`] stops it.
//!
//! # Limits
//! - Service account tokens need a key ([`kube_api::Config::service_account_key`]), and CSRs a signer ([`Builder::controller_manager`]).
//! - With a store or control plane changes of your own, workers can join a cluster, but no further control plane nodes.

#[cfg(feature = "cli")]
pub mod cli;

#[cfg(feature = "backup")]
pub use kube_cluster_backup as backup;
pub use kube_cluster_compose::{
    Assembly, Builder, Cluster, Dns, Error, Failure, NetworkPolicies, Node, Result, RunningNode, Startup,
    Supervisor, certificates, kubelets, volumes, wrap,
};
#[cfg(feature = "ingress")]
pub use kube_cluster_compose::{Ingress, ingress};
#[cfg(feature = "testing")]
pub use kube_cluster_compose::{testing, testing::TestCluster};
#[cfg(feature = "machine")]
pub use kube_cluster_machine as machine;
pub use {k8s_openapi, kube, kube_api, kube_ctrl, kube_netproxy, kube_node, kube_sched, kube_store};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
