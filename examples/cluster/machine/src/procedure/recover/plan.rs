//! The steps of a recovery. Pure.

use std::fmt;

use crate::ha::peers::{self, Peer};

#[derive(Debug)]
pub(super) struct Facts {
    pub(super) member: Member,
    /// Whether a recovery or restore has fenced this cluster before.
    pub(super) has_epoch: bool,
    /// Whether this machine's `cluster` runs, and with it the kubelet.
    pub(super) is_running: bool,
    pub(super) force: bool,
}

/// This machine's etcd member.
#[derive(Debug)]
pub(super) enum Member {
    /// There is none with a vote and a store.
    None,
    Removed,
    HasQuorum,
    /// With the other voters that it knows of.
    NoQuorum(Vec<Peer>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Through the runtime, since no kubelet runs.
    StopEtcd,
    /// The kubelet stops the pod.
    RemoveEtcdManifest,
    BackUp,
    AdvanceEpoch,
    ForceNewCluster(Vec<String>),
    ReissueCertificate,
    RenewKubeconfigs,
    RestoreEtcdManifest,
    WaitForApiServer,
}

pub(super) fn plan(facts: &Facts) -> Result<Vec<Step>, String> {
    let peers = lost_peers(facts)?;
    let mut steps = vec![if facts.is_running { Step::RemoveEtcdManifest } else { Step::StopEtcd }];
    // Without peers, an interrupted recovery has come past these.
    steps.extend((!peers.is_empty()).then_some(Step::BackUp));
    // Before the members are removed: whatever starts the recovered store then finds the epoch, and fences the cluster.
    steps.extend((!peers.is_empty() || !facts.has_epoch).then_some(Step::AdvanceEpoch));
    steps.push(Step::ForceNewCluster(peers.iter().map(|peer| peer.name.clone()).collect()));
    steps.extend([Step::ReissueCertificate, Step::RenewKubeconfigs, Step::RestoreEtcdManifest]);
    steps.extend(facts.is_running.then_some(Step::WaitForApiServer));
    Ok(steps)
}

fn lost_peers(facts: &Facts) -> Result<&[Peer], String> {
    let refusal = match &facts.member {
        Member::NoQuorum(peers) => return peers::check_recovery(peers, facts.force).map(|()| &peers[..]),
        Member::None => "the data directory holds no member of a control plane of several machines",
        Member::Removed => {
            "this machine's etcd member was removed from the cluster: run `cluster leave --force`, then join again"
        }
        Member::HasQuorum => {
            "etcd has a quorum, so nothing was changed: remove a lost member with `kubectl delete node`"
        }
    };
    Err(refusal.into())
}

impl fmt::Display for Step {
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
