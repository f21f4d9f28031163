//! A machine's role, as its data directory records it.

use std::path::Path;

use kube_cluster_compose::Failure;
use serde::{Deserialize, Serialize};

use super::{Joined, former};
use crate::ha::{Membership, SharedKeys};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It belongs to no cluster.
    New,
    /// It runs its own cluster, as the only control plane node.
    First,
    /// It runs its own cluster, and has an etcd member among others.
    FirstMember,
    Worker,
    /// Its join as a control plane node was interrupted before it had saved everything.
    Enrolling,
    /// It has joined as a control plane node, and its etcd member does not vote yet.
    Learner,
    /// It has joined as a control plane node.
    ControlPlane,
    /// The cluster has let it go, and `cluster leave` has not yet removed everything.
    Leaving,
}

/// The point of no return of `cluster leave`. It is kept in the record that is removed last, so that it never outlives that.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Departure {
    /// An API server of the cluster that it has left.
    pub(crate) server: String,
    /// Whether the store and the keys may be the last copy.
    pub(crate) keeps_data: bool,
}

/// The files that say which cluster a machine belongs to.
pub(crate) struct Records {
    pub(crate) role: Role,
    pub(crate) joined: Option<Joined>,
    pub(crate) membership: Option<Membership>,
    /// A backup was restored on this machine after it had joined a cluster.
    pub(crate) was_restored: bool,
}

impl Records {
    pub(crate) fn read(dir: &Path) -> Result<Self, Failure> {
        let (joined, membership) = (Joined::read(dir)?, Membership::read(dir)?);
        let mut records =
            Self { role: Role::New, joined, membership, was_restored: former::was_restored(dir) };
        let is_learner = |membership: &Membership| membership.sponsor.is_some() && !membership.votes;
        records.role = match (&records.joined, &records.membership) {
            _ if records.departure().is_some() => Role::Leaving,
            (Some(_), Some(own)) if is_learner(own) && SharedKeys::exist(dir) => Role::Learner,
            (_, Some(own)) if is_learner(own) => Role::Enrolling,
            (Some(_), Some(_)) => Role::ControlPlane,
            (None, Some(_)) => Role::FirstMember,
            (Some(_), None) => Role::Worker,
            (None, None) if dir.join("pki/ca.key").exists() => Role::First,
            (None, None) => Role::New,
        };
        Ok(records)
    }

    pub(crate) fn departure(&self) -> Option<&Departure> {
        match &self.membership {
            Some(membership) => membership.departure.as_ref(),
            None => self.joined.as_ref()?.departure.as_ref(),
        }
    }

    pub(crate) fn node(&self) -> Option<&str> {
        let of_membership = self.membership.as_ref().map(|membership| &*membership.node);
        of_membership.or(self.joined.as_ref().map(|joined| &*joined.node_name))
    }
}

impl Role {
    /// Why a machine that is halfway through a procedure cannot start.
    pub(crate) fn interruption(self, dir: &Path) -> Option<String> {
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

/// Keeps a machine that has joined a cluster, or is halfway in or out, from starting one of its own in the same directory.
pub(crate) fn refuse_joined(dir: &Path) -> Result<(), Failure> {
    let Records { role, joined, .. } = Records::read(dir)?;
    let belongs = joined.map(|Joined { node_name, server, .. }| {
        let dir = dir.display();
        format!("{dir} belongs to the node {node_name} of {server}: `cluster join` runs it, `cluster leave` ends that")
    });
    role.interruption(dir).or(belongs).map_or(Ok(()), |refusal| Err(refusal.into()))
}

#[cfg(test)]
impl Role {
    /// A data directory of this role, as a start leaves it.
    pub(crate) fn example_dir(self) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let write = |files: &[&str]| {
            for path in files.iter().map(|file| dir.path().join(file)) {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, "{}").unwrap();
            }
        };
        let mut membership = Membership::example();
        if matches!(self, Self::Worker | Self::Learner | Self::ControlPlane) {
            Joined::example().write(dir.path()).unwrap();
            write(&["kubelet/pki/kubelet-client-current.pem", "kubelet.kubeconfig", "state.json"]);
            membership = membership.next("two", [192, 0, 2, 2].into());
        }
        if matches!(self, Self::First | Self::FirstMember | Self::Learner | Self::ControlPlane) {
            SharedKeys::default().write(dir.path()).unwrap();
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
        assert_eq!(Records::read(dir.path()).unwrap().role, self);
        dir
    }
}
