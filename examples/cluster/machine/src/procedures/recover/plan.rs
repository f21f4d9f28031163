//! Plans the steps of a recovery. Does no I/O.

use std::fmt;

use kube_cluster_programs::failure::Refusal;

use crate::components::ha::peers::{self, ControlPlanePeer};

#[derive(Debug)]
pub(super) struct RecoveryPlanInput {
    pub(super) member: LocalMemberState,
    /// Whether an earlier recovery or restore has recorded a recovery epoch, the timestamp that fences off
    /// old control plane nodes.
    pub(super) has_epoch: bool,
    /// Whether this machine's `cluster` process, and therefore its kubelet, is running.
    pub(super) is_running: bool,
    pub(super) force: bool,
}

/// The state of this machine's etcd member.
#[derive(Debug)]
pub(super) enum LocalMemberState {
    /// The machine has no voting member with a store.
    None,
    Removed,
    HasQuorum,
    /// The member has no quorum. Holds the other voters in its member list.
    NoQuorum(Vec<ControlPlanePeer>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum RecoverStep {
    /// Stops etcd through the container runtime, because no kubelet is running.
    StopEtcd,
    /// Moves etcd's manifest aside, so that the kubelet stops the pod.
    RemoveEtcdManifest,
    BackUp,
    AdvanceEpoch,
    ForceNewCluster(Vec<String>),
    ReissueCertificate,
    RenewKubeconfigs,
    RestoreEtcdManifest,
    WaitForApiServer,
}

pub(super) fn plan(facts: &RecoveryPlanInput) -> Result<Vec<RecoverStep>, Refusal> {
    let peers = lost_peers(facts)?;
    let mut steps =
        vec![if facts.is_running { RecoverStep::RemoveEtcdManifest } else { RecoverStep::StopEtcd }];

    // If the etcd member list has no peers, an interrupted recovery has already taken the backup and recorded
    // the recovery epoch (the fencing timestamp).
    if !peers.is_empty() {
        steps.push(RecoverStep::BackUp);
    }
    // Record a new recovery epoch before removing etcd members, so that any start of the recovered store fences
    // off the old nodes.
    if !peers.is_empty() || !facts.has_epoch {
        steps.push(RecoverStep::AdvanceEpoch);
    }
    steps.push(RecoverStep::ForceNewCluster(peers.iter().map(|peer| peer.name.clone()).collect()));

    steps.extend([
        RecoverStep::ReissueCertificate,
        RecoverStep::RenewKubeconfigs,
        RecoverStep::RestoreEtcdManifest,
    ]);
    if facts.is_running {
        steps.push(RecoverStep::WaitForApiServer);
    }
    Ok(steps)
}

/// Returns the etcd members that the recovery removes, or the reason why it must not run.
fn lost_peers(facts: &RecoveryPlanInput) -> Result<&[ControlPlanePeer], Refusal> {
    let refusal = match &facts.member {
        LocalMemberState::NoQuorum(peers) => {
            peers::check_recovery(peers, facts.force)?;
            return Ok(peers.as_slice());
        }
        LocalMemberState::None => {
            "the data directory holds no member of a control plane of several machines; an external etcd is recovered with its own tools"
        }
        LocalMemberState::Removed => {
            "this machine's etcd member was removed from the cluster: run `cluster leave --force`, then join again"
        }
        LocalMemberState::HasQuorum => {
            "etcd has a quorum, so nothing was changed: remove a lost member with `kubectl delete node`"
        }
    };
    Err(Refusal::Final(refusal.into()))
}

impl fmt::Display for RecoverStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StopEtcd | Self::RemoveEtcdManifest => "stop etcd",
            Self::BackUp => "take a backup",
            Self::AdvanceEpoch => "record the recovery, which fences off the other control plane nodes",
            Self::ForceNewCluster(names) if !names.is_empty() => {
                return write!(f, "remove the etcd members {}", names.join(", "));
            }
            Self::ForceNewCluster(_) => "make this machine the only etcd member",
            Self::ReissueCertificate => "add the recovery's name to the API server's certificate",
            Self::RenewKubeconfigs => "make admin.kubeconfig require that name",
            Self::RestoreEtcdManifest => "put etcd's manifest back",
            Self::WaitForApiServer => "wait for the API server",
        })
    }
}
