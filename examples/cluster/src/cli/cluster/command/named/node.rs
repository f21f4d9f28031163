//! The `cluster node` subcommands.

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_machine::named::NodeRole;
use kube_cluster_programs::progress::Progress;

use super::ClusterArgument;

#[derive(Subcommand, Debug)]
pub(in super::super) enum NodeCommand {
    /// Add a worker, with the mounts that all other nodes have.
    Add {
        #[command(flatten)]
        cluster: ClusterArgument,
        /// Add a control plane node instead.
        #[arg(long)]
        control_plane: bool,
    },
    /// Drain a node, remove it from the cluster, and delete its files. The first node stays.
    Remove {
        #[command(flatten)]
        cluster: ClusterArgument,
        /// The node, such as worker2.
        node: String,
        /// Remove it even if it has volumes, pods without a controller, or emptyDir or hostPath data, is stopped, or
        /// cannot be drained.
        #[arg(long)]
        force: bool,
    },
}

impl NodeCommand {
    pub(super) async fn run(self) -> Result<String, Failure> {
        match self {
            Self::Add { cluster, control_plane } => {
                let cluster = cluster.open()?;
                let role = if control_plane { NodeRole::ControlPlane } else { NodeRole::Worker };
                let spec = cluster.node_template(role);

                let _activity = Progress::new().activity("adding a node");
                let node = cluster.add_node(spec).await?;
                Ok(format!("added {}", node.name()))
            }
            Self::Remove { cluster, node, force } => {
                let cluster = cluster.open()?;

                let _activity = Progress::new().activity(format!("removing {node}"));
                if force {
                    cluster.force_remove_node(&node).await?;
                } else {
                    cluster.remove_node(&node).await?;
                }
                Ok(format!("removed {node} and deleted its files, including hostPath data outside a --mount"))
            }
        }
    }
}
