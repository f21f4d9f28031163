//! Named clusters: several real nodes on one host, for development and tests. They need no root, and change nothing in
//! the host's network.
//!
//! ```no_run
//! use kube_cluster_machine::named::{ClusterSpec, Clusters};
//!
//! fn main() -> std::process::ExitCode {
//!     kube_cluster_machine::main(|_shutdown| async {
//!         let clusters = Clusters::new(Clusters::default_dir());
//!         let cluster = clusters.create("dev", ClusterSpec::new(1, 2)).await?;
//!         println!("export KUBECONFIG={}", cluster.kubeconfig().display());
//!
//!         cluster.stop_node("worker2").await?;
//!         Ok(cluster.delete().await?)
//!     })
//! }
//! ```
//!
//! All of a cluster's processes are this executable, which must call [`run_helper`](crate::run_helper) or
//! [`main`](crate::main) first:
//!
//! | process | number | purpose |
//! |---|---|---|
//! | supervisor | one | holds the user namespace and the nodes' bridge, and relays traffic to and from the host |
//! | init | one per node | has the node's PID, network, mount, UTS, IPC and cgroup namespaces; dies with the supervisor |
//! | machine | one per node | runs a [`Machine`](crate::Machine), which joins with a token as any other does |

mod cluster;
pub(crate) mod clusters;
pub(crate) mod context;
mod copy;
mod helper;
mod host_checks;
mod host_paths;
mod inside;
pub(crate) mod kind_config;
pub(crate) mod layer_cache;
mod layout;
mod membership;
mod mounts;
mod node;
mod plan;
mod protocol;
mod readiness;
mod registry;
mod removal;
mod settings;
mod spec;
mod status;
mod stop_socket;
mod supervisor;

pub use cluster::NamedCluster;
pub use clusters::Clusters;
pub(crate) use helper::maybe_run;
pub use node::NamedNode;
pub use settings::MachineSettings;
pub use spec::{ClusterSpec, HostPorts, Mount, NodeRole, NodeSpec, PortMapping, Protocol};
pub use status::{ClusterStatus, Endpoint, NodeStatus};
