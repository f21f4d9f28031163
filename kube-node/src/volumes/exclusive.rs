//! `ReadWriteOncePod`, for every kind of PersistentVolume.
//!
//! The scheduler enforces it too, but never sees a pod that names its node. A pod's reservation is a file in its directory, so it outlives the
//! kubelet and goes when the pod's volumes are unmounted.

use std::{fs, io::Result as IoResult, path::PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::ListParams};

use super::{
    PodDirs, blocking,
    claim::{Bound, claim_name, is_unused},
    dirs,
    manager::{VolumeManager, io},
};
use crate::{Error, Result, pod::spec::pod_ref};

/// Upstream's error.
pub(super) fn in_use() -> Error {
    Error::Conflict(
        "volume uses the ReadWriteOncePod access mode and is already in use by another pod".to_owned(),
    )
}

impl VolumeManager {
    /// Reserves a volume for a pod if its access mode says so; `Conflict` while another pod has it.
    pub(super) async fn reserve_exclusive(&self, pod: &Pod, bound: &Bound, dirs: &PodDirs) -> Result<()> {
        if !is_exclusive(bound) {
            return Ok(());
        }
        let _alone = self.exclusive.lock(&bound.name).await;
        let (path, containers) = (reservation(dirs, &bound.name), dirs.containers());
        let (is_reserved, has_started) = blocking(move || Ok((path.exists(), containers.exists()))).await?;
        if is_reserved {
            return Ok(());
        }
        // Pods that an earlier version started have no reservation until they are mounted again.
        let users = if has_started { Vec::new() } else { self.pods_using(pod, bound).await? };
        let (dirs, volume) = (dirs.clone(), bound.name.clone());
        blocking(move || reserve(&dirs, &volume, &users)).await
    }

    /// The directories of this node's pods that mount a claim.
    async fn pods_using(&self, pod: &Pod, bound: &Bound) -> Result<Vec<PodDirs>> {
        let api = Api::<Pod>::namespaced(self.client.clone(), &pod_ref(pod).namespace);
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", self.config.node_name));
        let uses_claim = |other: &&Pod| {
            let volumes = other.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            let used = volumes.filter(|volume| !is_unused(other, volume));
            used.filter_map(|volume| claim_name(other, volume))
                .any(|(name, _)| Some(name) == bound.claim.metadata.name)
        };
        let pods = api.list(&on_node).await?;
        Ok(pods.iter().filter(uses_claim).map(|other| self.dirs(&pod_ref(other).uid)).collect())
    }
}

fn is_exclusive(bound: &Bound) -> bool {
    let claimed = bound.claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    claimed.chain(bound.spec.access_modes.iter().flatten()).any(|mode| mode == "ReadWriteOncePod")
}

fn reservation(dirs: &PodDirs, volume: &str) -> PathBuf {
    dirs.root().join("exclusive-volumes").join(volume)
}

fn reserve(own: &PodDirs, volume: &str, users: &[PodDirs]) -> Result<()> {
    let path = reservation(own, volume);
    let has_started = users.iter().any(|user| user.containers().exists());
    if has_started || is_reserved(own, volume).map_err(io("check", &path))? {
        return Err(in_use());
    }
    let created = path.parent().map_or(Ok(()), dirs::make).and_then(|()| fs::write(&path, ""));
    created.map_err(io("create", &path))
}

/// Whether any pod has a volume. Unlike [`PodDirs::others`], it fails if it cannot tell.
fn is_reserved(own: &PodDirs, volume: &str) -> IoResult<bool> {
    for entry in fs::read_dir(own.root().parent().unwrap_or(own.root()))? {
        let entry = entry?;
        if entry.path().is_dir() && reservation(&own.sibling(&entry.file_name()), volume).try_exists()? {
            return Ok(true);
        }
    }
    Ok(false)
}
