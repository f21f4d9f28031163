//! Keeps a machine to its own cluster, and a Node to one machine.
//!
//! A name, an address and a CA are all reused, so none of them is an identity. A cluster is the UID of its
//! `kube-system`, and a Node belongs to the machine whose claim it carries.
//!
//! | module | purpose |
//! |---|---|
//! | `cluster` | compares the cluster behind an API server with the machine's record |
//! | `store` | does the same for a store, before it is served |
//! | `claim` | claims the Node, or finds that another machine holds it |
//! | `gate` | holds a client's requests back until both are settled |

mod claim;
pub(crate) mod cluster;
mod gate;
pub(crate) mod store;

use std::net::IpAddr;
use std::path::Path;

use kube::Client;
use kube_cluster_compose::{Failure, TaskSupervisor};
use kube_cluster_programs::failure::ErrorKind;

use super::health::Reason;
use crate::host::local_node::LocalNode;
use crate::state::history::{DataDirState, StartRefusal};

pub(crate) use cluster::{ClusterCheck, ClusterMismatch};
pub(crate) use gate::RequestGate;

/// Claims the Node in the background, and returns a gate that is open while the machine holds it. The machine stops
/// if another one does.
pub(crate) fn claim_node(
    gate: RequestGate,
    client: Client,
    node: &LocalNode,
    supervisor: &TaskSupervisor,
) -> RequestGate {
    let (claim, is_held) = claim::NodeClaim::new(gate.wrap(client), node);
    let running = supervisor.shutdown().run_until_cancelled_owned(claim.run());
    supervisor.spawn("node claim", async {
        match running.await {
            Some(refusal) => Err(refusal),
            // The machine is shutting down.
            None => Ok(()),
        }
    });

    gate.while_true(is_held)
}

/// Returns the error with which the machine at `own` stops, because the machine at `other` runs as the same node.
pub(crate) fn give_way(dir: &Path, node: &str, own: IpAddr, other: Option<IpAddr>) -> Failure {
    let other = other.map_or_default(|address| format!(", at {address},"));
    let cause =
        format!("another machine{other} is running as the node {node}, so this one, at {own}, stands down");
    record_refusal(dir, Reason::NodeHeldByOtherMachine, cause)
}

/// Saves the cause for `cluster status`, and returns the error with which the machine stops.
fn record_refusal(dir: &Path, reason: Reason, cause: String) -> Failure {
    let condition = reason.because(&cause);
    let refusal = StartRefusal { reason: condition.reason.clone(), cause };
    if let Err(error) = DataDirState::update(dir, |state| state.refusal = Some(refusal)) {
        tracing::warn!(%error, "failed to record why the machine stops");
    }

    let kind = if reason == Reason::ForeignCluster { ErrorKind::WrongStore } else { ErrorKind::Refused };
    kind.because(condition.message())
}

#[cfg(test)]
mod tests;
