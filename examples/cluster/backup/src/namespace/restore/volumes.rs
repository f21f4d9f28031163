//! Decides how a PVC gets its data back.
//!
//! A PVC that had a volume is always created with that `volumeName`. It binds to no other PV and is never provisioned,
//! so it stays Pending while its data is missing.

use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;

use super::facts::VolumeFacts;
use super::ownership::is_unfinished;
use super::source::{Source, SourceObject};

const NODE_ANNOTATION: &str = "kube-node/local-path-node";

/// The volume of a PVC, and the way to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VolumePlan {
    pub(super) volume: String,
    pub(super) data: Data,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Data {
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
}

/// Plans the volume of a saved PVC. Returns `None` if it had none, or has been replaced and there is no data to miss.
pub(super) fn plan(
    source: &Source,
    saved: &SourceObject,
    target: &str,
    facts: &VolumeFacts,
) -> Option<VolumePlan> {
    let volume = volume_name(saved, facts)?;
    let live = facts.claims.iter().find(|claim| is_named(claim, target, saved.name()));
    let live = live.filter(|_| !facts.terminating.contains(target));

    let search = VolumeSearch { source, saved, target, facts, volume: &volume, live };
    let mut data = match facts.volumes.get(&volume) {
        Some(existing) => search.in_volume(existing),
        None => search.in_trash().unwrap_or(Data::Missing(MissingData::Gone)),
    };

    if let Some(live) = live
        && live.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) != Some(&volume)
    {
        data = match data {
            Data::Trashed(_) | Data::Retained { .. } | Data::Leaving => Data::Wrong(WrongData::Replaced),
            Data::Missing(MissingData::Unreachable(_) | MissingData::Ambiguous) => {
                Data::Wrong(WrongData::Replaced)
            }
            _ => return None,
        };
    }
    Some(VolumePlan { volume, data })
}

/// Returns the name of a PVC's volume, which it may have got only after the backup.
fn volume_name(saved: &SourceObject, facts: &VolumeFacts) -> Option<String> {
    if let Some(name) = saved.at("/spec/volumeName").as_str()
        && !name.is_empty()
    {
        return Some(name.to_owned());
    }

    let uid = saved.object.uid()?;
    let provisioned = format!("pvc-{uid}");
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
    fn in_volume(&self, volume: &PersistentVolume) -> Data {
        let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        let unused = if policy == Some("Recycle") { Data::Wrong(WrongData::Recycled) } else { Data::Ready };
        let Some(holder) = claim_ref(volume) else { return unused };

        let namespace = holder.namespace.as_deref().unwrap_or_default();
        let name = holder.name.as_deref().unwrap_or_default();
        let has_same_name = name == self.saved.name();
        let holder_name = format!("{namespace}/{name}");

        // A reference without a UID reserves the PV for a name.
        if holder.uid.as_deref().is_none_or(str::is_empty) {
            let is_ours = has_same_name && namespace == self.target;
            return if is_ours { unused } else { Data::Missing(MissingData::InUse(holder_name)) };
        }

        // An interrupted restore may have created the PV, and left the data in the trash.
        if let Some(live) = self.live
            && live.metadata.uid == holder.uid
        {
            return if is_unfinished(&live.metadata) {
                self.in_trash().unwrap_or(Data::Ready)
            } else {
                Data::Ready
            };
        }

        let is_former_self = has_same_name && (namespace == self.source.name || namespace == self.target);
        match self.facts.claims.iter().find(|claim| claim.metadata.uid == holder.uid) {
            Some(claim) if claim.metadata.deletion_timestamp.is_some() => Data::Leaving,
            Some(_) if self.facts.terminating.contains(namespace) => Data::Leaving,
            Some(_) => Data::Missing(MissingData::InUse(holder_name)),
            None if policy == Some("Recycle") => unused,
            None if policy == Some("Delete") || volume.metadata.deletion_timestamp.is_some() => Data::Leaving,
            None if is_former_self => Data::Retained { former_uid: holder.uid.clone().unwrap_or_default() },
            None => Data::Missing(MissingData::Reused(holder_name)),
        }
    }

    /// Returns `None` if no node has the data.
    fn in_trash(&self) -> Option<Data> {
        let VolumeFacts { trash, unreachable, .. } = self.facts;

        // Another node's copy may be the outdated one that a move has left behind.
        let saved_volume = self.source.volumes.iter().find(|volume| volume.name_any() == self.volume);
        let home = saved_volume.and_then(|volume| volume.annotations().get(NODE_ANNOTATION));
        if let Some(home) = home
            && unreachable.contains(home)
        {
            return Some(Data::Missing(MissingData::Unreachable(home.clone())));
        }

        let Some(newest) = trash.iter().rposition(|entry| entry.volume == self.volume) else {
            let node = if saved_volume.is_none() { unreachable.first() } else { None };
            return node.map(|node| Data::Missing(MissingData::Unreachable(node.clone())));
        };

        let node = &trash[newest].node;
        let has_rival = trash.iter().any(|entry| entry.volume == self.volume && entry.node != *node);
        if has_rival && home != Some(node) {
            return Some(Data::Missing(MissingData::Ambiguous));
        }
        Some(Data::Trashed(newest))
    }
}

fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

fn is_named(claim: &PersistentVolumeClaim, namespace: &str, name: &str) -> bool {
    claim.metadata.namespace.as_deref() == Some(namespace) && claim.metadata.name.as_deref() == Some(name)
}
