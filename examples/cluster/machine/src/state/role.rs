//! A machine's role in the cluster, such as worker or control plane node, derived from the files in its data
//! directory.

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use serde::{Deserialize, Serialize};

use super::former_join;
use super::joined::JoinRecord;
use super::membership::ControlPlaneMembership;
use super::shared_keys::SharedKeys;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MachineRole {
    /// The machine belongs to no cluster.
    New,
    /// The machine created the cluster and is its only control plane node.
    First,
    /// The machine created the cluster and is a member of its HA control plane.
    FirstMember,
    Worker,
    /// The machine's control plane join was interrupted before all its state was saved.
    Enrolling,
    /// The machine has joined as a control plane node, and its etcd member is still a learner. With a shared
    /// store, it has yet to start.
    Learner,
    /// The machine has joined as a control plane node.
    ControlPlane,
    /// The machine has been removed from the cluster, but `cluster leave` has not finished its local cleanup.
    Leaving,
}

/// A marker that `cluster leave` has passed its point of no return. It is stored in the state file that is
/// removed last, so that it never outlives that file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeaveMarker {
    /// The URL of an API server of the cluster that the machine has left.
    pub(crate) server: String,
    /// Whether to keep the store and the keys, because they may be the last copy.
    pub(crate) keeps_data: bool,
}

/// The records in the data directory that identify a machine's cluster and role.
pub(crate) struct PersistedJoinState {
    pub(crate) role: MachineRole,
    pub(crate) joined: Option<JoinRecord>,
    pub(crate) membership: Option<ControlPlaneMembership>,
    /// Whether a backup was restored on this machine after it had joined a cluster.
    pub(crate) was_restored: bool,
}

impl PersistedJoinState {
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let joined = JoinRecord::read(dir)?;
        let membership = ControlPlaneMembership::read(dir)?;
        let role = MachineRole::detect(dir, joined.as_ref(), membership.as_ref());
        Ok(Self { role, joined, membership, was_restored: former_join::was_restored(dir) })
    }

    pub(crate) fn departure(&self) -> Option<&LeaveMarker> {
        leave_marker(self.joined.as_ref(), self.membership.as_ref())
    }

    pub(crate) fn node(&self) -> Option<&str> {
        let of_membership = self.membership.as_ref().map(|membership| &*membership.node);
        of_membership.or(self.joined.as_ref().map(|joined| &*joined.node_name))
    }
}

/// Returns the marker of an unfinished leave. A control plane node has it in its membership record.
fn leave_marker<'a>(
    joined: Option<&'a JoinRecord>,
    membership: Option<&'a ControlPlaneMembership>,
) -> Option<&'a LeaveMarker> {
    match membership {
        Some(membership) => membership.departure.as_ref(),
        None => joined?.departure.as_ref(),
    }
}

impl MachineRole {
    fn detect(dir: &Path, joined: Option<&JoinRecord>, membership: Option<&ControlPlaneMembership>) -> Self {
        if leave_marker(joined, membership).is_some() {
            return Self::Leaving;
        }

        // A control plane join writes the membership record first, and then the keys and the join record.
        if let Some(own) = membership
            && own.sponsor.is_some()
            && !own.votes
        {
            let is_saved = joined.is_some() && SharedKeys::exist(dir, own);
            return if is_saved { Self::Learner } else { Self::Enrolling };
        }

        match (joined, membership) {
            (Some(_), Some(_)) => Self::ControlPlane,
            (None, Some(_)) => Self::FirstMember,
            (Some(_), None) => Self::Worker,
            (None, None) if dir.join("pki/ca.key").exists() => Self::First,
            (None, None) => Self::New,
        }
    }

    /// Returns the error message for a machine that cannot start because a join or leave was interrupted.
    pub(crate) fn interruption_message(self, dir: &Path) -> Option<String> {
        let dir = dir.display();
        match self {
            Self::Leaving => {
                Some(format!("`cluster leave` was interrupted in {dir}: run it again to complete it"))
            }
            Self::Enrolling => Some(format!(
                "`cluster join --control-plane` was interrupted in {dir}: run it again with its token and key, or run `cluster leave`"
            )),
            _ => None,
        }
    }
}

/// Prevents a machine that has joined a cluster, or is partway through joining or leaving, from starting its
/// own cluster in the same directory.
pub(crate) fn refuse_joined(dir: &Path) -> Result<(), Failure> {
    let PersistedJoinState { role, joined, .. } = PersistedJoinState::read(dir)?;
    if let Some(message) = role.interruption_message(dir) {
        return Err(ErrorKind::Refused.because(message));
    }

    if let Some(JoinRecord { node_name, server, .. }) = joined {
        let dir = dir.display();
        return Err(ErrorKind::Refused.because(format!(
            "{dir} belongs to the node {node_name} of {server}: `cluster join` runs it, `cluster leave` ends that"
        )));
    }
    Ok(())
}

#[cfg(test)]
impl MachineRole {
    /// Creates a data directory with the files that a machine of this role has after startup.
    pub(crate) fn example_dir(self) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let write = |files: &[&str]| {
            for path in files.iter().map(|file| dir.path().join(file)) {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, "{}").unwrap();
            }
        };
        let mut membership = ControlPlaneMembership::example();
        if matches!(self, Self::Worker | Self::Learner | Self::ControlPlane) {
            JoinRecord::example().write(dir.path()).unwrap();
            write(&["kubelet/pki/kubelet-client-current.pem", "kubelet.kubeconfig", "state.json"]);
            // With equal keys, the directories of concurrent tests would count as copies of each other.
            let key = dir.path().join("kubelet/pki/kubelet-client-current.pem");
            std::fs::write(&key, key.to_str().unwrap()).unwrap();
            membership = membership.for_joining_node("two", [192, 0, 2, 2].into());
        }
        if matches!(self, Self::First | Self::FirstMember | Self::Learner | Self::ControlPlane) {
            SharedKeys::default().write(dir.path(), &membership).unwrap();
            write(&[
                "store/00000001.log",
                "admin.kubeconfig",
                "manifests/etcd.yaml",
                "settings.json",
                "state.json",
            ]);
        }
        if matches!(self, Self::First | Self::FirstMember) {
            write(&["ranges.json"]);
            std::fs::write(dir.path().join("node.json"), r#"{"name": "one"}"#).unwrap();
        }
        if matches!(self, Self::FirstMember | Self::Learner | Self::ControlPlane) {
            membership.votes = self != Self::Learner;
            membership.write(dir.path()).unwrap();
        }
        assert_eq!(PersistedJoinState::read(dir.path()).unwrap().role, self);
        dir
    }
}
