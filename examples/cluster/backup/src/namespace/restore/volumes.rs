//! Decides how a PVC gets its data back.
//!
//! A PVC that had a volume is always created with that `volumeName`. It binds to no other PV and is never provisioned,
//! so it stays Pending while its data is missing.

use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use kube_ctrl::localpath::NODE_ANNOTATION;

use super::facts::{TrashEntry, VolumeFacts};
use super::ownership::is_unfinished;
use super::source::{Source, SourceObject};

/// The volume of a PVC, and the way to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VolumePlan {
    pub(super) volume: String,
    pub(super) state: VolumeState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VolumeState {
    /// The PV exists, and is free for the PVC or bound to it.
    Ready,
    /// The data is in the trash, at this position of the listing.
    Trashed(usize),
    /// The PV is retained, and still names the deleted PVC.
    Retained { former_uid: String },
    /// The old PVC or its PV is still being deleted.
    Leaving,
    /// The PVC stays Pending.
    Missing(MissingData),
    /// The PVC would have other data than it had, so nothing that mounts it may be created.
    Wrong(WrongData),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum MissingData {
    #[error(
        "is gone. Create a PV of that name from a copy of the data, or delete the PVC to start with an empty volume"
    )]
    Gone,
    #[error(
        "is in use by the PVC {0}. Repeat the restore once that is deleted, or replace this PVC with a copy"
    )]
    InUse(String),
    #[error("was last used by the PVC {0}. If it still has the data, remove its `claimRef`")]
    Reused(String),
    #[error(
        "was last used by the PVC {0}, and is deleted. If it has this PVC's data, use `cluster volume restore`"
    )]
    Foreign(String),
    #[error("may be on {0}, which cannot be reached. Repeat the restore when it is back")]
    Unreachable(String),
    #[error("is kept on several nodes. Choose one with `cluster volume restore --node`")]
    Ambiguous,
    #[error("is still being deleted. Check that its node is up, and repeat the restore")]
    Leaving,
    #[error("has not been bound to it. See `kubectl describe pvc`")]
    Unbound,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WrongData {
    #[error(
        "still has the data, but a PVC of this name exists with another volume. Delete that PVC, and repeat the restore"
    )]
    Replaced,
    #[error("has been erased by its reclaim policy Recycle. Create the PVC yourself, and repeat the restore")]
    Recycled,
    #[error(
        "may have been provisioned after the backup on {0}, which cannot be reached. Repeat the restore when it is back, or once you have created the PVC yourself"
    )]
    Unknown(String),
}

/// Plans the volume of a saved PVC. Returns `None` if there is no data to miss: the PVC had none, had only scratch
/// data, or has been replaced.
pub(super) fn plan(
    source: &Source,
    saved: &SourceObject,
    target: &str,
    facts: &VolumeFacts,
) -> Option<VolumePlan> {
    let live = facts.claims.iter().find(|claim| is_named(claim, target, saved.name()));
    let live = live.filter(|_| !facts.terminating.contains(target));
    let Some(volume) = volume_name(saved, facts) else {
        return if live.is_some() { None } else { plan_unbound(saved, facts) };
    };

    let search = VolumeSearch { source, saved, target, facts, volume: &volume, live };
    let mut state = match facts.volumes.get(&volume) {
        Some(existing) => search.in_volume(existing),
        None => search.in_trash().unwrap_or(VolumeState::Missing(MissingData::Gone)),
    };

    if state == VolumeState::Missing(MissingData::Gone) && saved.controlling_pod().is_some() {
        return None;
    }
    if let Some(live) = live
        && live.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) != Some(&volume)
    {
        state = match state {
            VolumeState::Trashed(_) | VolumeState::Retained { .. } | VolumeState::Leaving => {
                VolumeState::Wrong(WrongData::Replaced)
            }
            VolumeState::Missing(MissingData::Unreachable(_) | MissingData::Ambiguous) => {
                VolumeState::Wrong(WrongData::Replaced)
            }
            _ => return None,
        };
    }
    Some(VolumePlan { volume, state })
}

/// Refuses an unbound PVC whose later volume may be in a trash that cannot be listed.
fn plan_unbound(saved: &SourceObject, facts: &VolumeFacts) -> Option<VolumePlan> {
    // Nothing is provisioned for a PVC without a class.
    if saved.at("/spec/storageClassName") == "" {
        return None;
    }

    let node = facts.unreachable.first()?;
    let state = VolumeState::Wrong(WrongData::Unknown(node.clone()));
    Some(VolumePlan { volume: provisioned_name(&saved.object.uid()?), state })
}

fn provisioned_name(claim_uid: &str) -> String {
    format!("pvc-{claim_uid}")
}

/// Returns the name of a PVC's volume, which it may have got only after the backup.
fn volume_name(saved: &SourceObject, facts: &VolumeFacts) -> Option<String> {
    if let Some(name) = saved.at("/spec/volumeName").as_str()
        && !name.is_empty()
    {
        return Some(name.to_owned());
    }

    let uid = saved.object.uid()?;
    let provisioned = provisioned_name(&uid);
    if facts.volumes.contains_key(&provisioned) || facts.trash.iter().any(|entry| entry.volume == provisioned)
    {
        return Some(provisioned);
    }

    let mut volumes = facts.volumes.values();
    volumes
        .find(|volume| claim_ref(volume).is_some_and(|claim| claim.uid.as_ref() == Some(&uid)))
        .map(ResourceExt::name_any)
}

struct VolumeSearch<'a> {
    source: &'a Source,
    saved: &'a SourceObject,
    target: &'a str,
    facts: &'a VolumeFacts,
    volume: &'a str,
    /// The PVC of this name in the target namespace.
    live: Option<&'a PersistentVolumeClaim>,
}

impl VolumeSearch<'_> {
    fn in_volume(&self, volume: &PersistentVolume) -> VolumeState {
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        let unused = if policy == Some("Recycle") {
            VolumeState::Wrong(WrongData::Recycled)
        } else {
            VolumeState::Ready
        };
        let Some(holder) = claim_ref(volume) else { return unused };

        let namespace = holder.namespace.as_deref().unwrap_or_default();
        let name = holder.name.as_deref().unwrap_or_default();
        let has_same_name = name == self.saved.name();
        let holder_name = format!("{namespace}/{name}");

        // A reference without a UID reserves the PV for a name.
        if holder.uid.as_deref().is_none_or(str::is_empty) {
            let is_ours = has_same_name && namespace == self.target;
            return if is_ours { unused } else { VolumeState::Missing(MissingData::InUse(holder_name)) };
        }

        // An interrupted restore may have created the PV, and left the data in the trash.
        if let Some(live) = self.live
            && live.metadata.uid == holder.uid
        {
            return if is_unfinished(&live.metadata) {
                self.in_trash().unwrap_or(VolumeState::Ready)
            } else {
                VolumeState::Ready
            };
        }

        let was_bound = holder.uid == self.saved.object.metadata.uid || self.was_bound();
        let is_former_self = was_bound && self.is_own_name(&holder_name);
        match self.facts.claims.iter().find(|claim| claim.metadata.uid == holder.uid) {
            Some(claim) if claim.metadata.deletion_timestamp.is_some() => VolumeState::Leaving,
            Some(_) if self.facts.terminating.contains(namespace) => VolumeState::Leaving,
            Some(_) => VolumeState::Missing(MissingData::InUse(holder_name)),
            None if policy == Some("Recycle") => unused,
            None if policy == Some("Delete") || volume.metadata.deletion_timestamp.is_some() => {
                VolumeState::Leaving
            }
            None if is_former_self => {
                VolumeState::Retained { former_uid: holder.uid.clone().unwrap_or_default() }
            }
            None => VolumeState::Missing(MissingData::Reused(holder_name)),
        }
    }

    /// Returns `None` if no node has the data.
    fn in_trash(&self) -> Option<VolumeState> {
        let VolumeFacts { trash, unreachable, .. } = self.facts;

        // Another node's copy may be the outdated one that a move has left behind.
        let saved_volume = self.saved_volume();
        let home = saved_volume.and_then(|volume| volume.annotations().get(NODE_ANNOTATION));
        if let Some(home) = home
            && unreachable.contains(home)
        {
            return Some(VolumeState::Missing(MissingData::Unreachable(home.clone())));
        }

        let Some(newest) = trash.iter().rposition(|entry| entry.volume == self.volume) else {
            let node = if saved_volume.is_none() { unreachable.first() } else { None };
            return node.map(|node| VolumeState::Missing(MissingData::Unreachable(node.clone())));
        };

        // A PVC can name another tenant's volume. Only the newest entry counts, since older data is outdated.
        let TrashEntry { node, claim, .. } = &trash[newest];
        match claim {
            Some(claim) if !self.is_own_name(claim) => {
                return Some(VolumeState::Missing(MissingData::Foreign(claim.clone())));
            }
            None if !self.was_bound() => return None,
            _ => {}
        }

        let has_rival = trash.iter().any(|entry| entry.volume == self.volume && entry.node != *node);
        if has_rival && home != Some(node) {
            return Some(VolumeState::Missing(MissingData::Ambiguous));
        }
        Some(VolumeState::Trashed(newest))
    }

    /// Whether `NAMESPACE/NAME` is this PVC, in the original or the target namespace.
    fn is_own_name(&self, claim: &str) -> bool {
        let Some((namespace, name)) = claim.split_once('/') else { return false };
        name == self.saved.name() && (namespace == self.source.name || namespace == self.target)
    }

    /// Whether the volume was provisioned for the saved PVC, or was saved as bound to it.
    fn was_bound(&self) -> bool {
        let Some(uid) = &self.saved.object.metadata.uid else { return false };
        let holder = self.saved_volume().and_then(claim_ref);
        self.volume == provisioned_name(uid) || holder.is_some_and(|holder| holder.uid.as_ref() == Some(uid))
    }

    fn saved_volume(&self) -> Option<&PersistentVolume> {
        self.source.volumes.iter().find(|volume| volume.metadata.name.as_deref() == Some(self.volume))
    }
}

fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

fn is_named(claim: &PersistentVolumeClaim, namespace: &str, name: &str) -> bool {
    claim.metadata.namespace.as_deref() == Some(namespace) && claim.metadata.name.as_deref() == Some(name)
}
