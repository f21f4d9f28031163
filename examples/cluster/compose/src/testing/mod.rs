//! A cluster for tests: a real API server, controllers and scheduler, with simulated nodes. It needs no root,
//! files or sockets. Requires the `testing` feature.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> kube_cluster_compose::Result<()> {
//! # use kube_cluster_compose as kube_cluster;
//! use kube_cluster::k8s_openapi::api::batch::v1::Job;
//! use kube_cluster::testing::{Script, TestCluster};
//!
//! let cluster = TestCluster::builder().start().await?;
//! let run_for = Some(std::time::Duration::from_secs(60));
//! cluster.script("backup", Script { run_for, ..Script::default() });
//! cluster.apply("
//! apiVersion: batch/v1
//! kind: Job
//! metadata: {name: nightly}
//! spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: backup}]}}}
//! ").await?;
//! cluster.wait_ready::<Job>("nightly").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Paused time
//! Under `#[tokio::test(start_paused = true)]` (tokio's feature `test-util`), minutes pass in milliseconds,
//! the cluster's clock starts at 2030-01-01, and **runs with the same seed are deterministic**: they make the
//! same writes in the same order, with the same names, UIDs and timestamps. To achieve this, requests reach
//! the API server one at a time, each after a simulated millisecond. Your own code must also be
//! deterministic: read the time from [`Cluster::clock`](crate::Cluster::clock), and do not let the order of a
//! `HashMap`, an unbiased `select!`, a thread or real I/O decide what it writes. With real time, the seed is
//! fixed but runs are not deterministic.
//!
//! # Containers
//! Pods run no processes; a [`Script`] defines how their containers behave. The manual's page "Testing operators"
//! lists the other differences from a real cluster.

mod apply;
mod bounded_log;
mod builder;
mod cluster;
mod epoch;
pub mod explore;
mod faults;
mod history;
mod injector;
mod link;
mod network;
mod node;
mod node_config;
mod not_ready;
mod object;
mod readiness;
mod refusals;
mod report;
mod requests;
mod sequencer;
mod served;
mod service;
mod wait;

pub use builder::TestBuilder;
pub use cluster::TestCluster;
pub use explore::explore;
pub use faults::Fault;
pub use history::{Change, ChangeAction};
pub use kube_api::Level;
pub use kube_node::runtime::fake::{Command, Script, Selector};
pub use node::TestNode;
pub use node_config::NodeConfig;
pub use object::TestObject;
pub use requests::LoggedRequest;
pub use service::TestService;
