//! Enforces the `ReadWriteOncePod` access mode for every type of PersistentVolume.
//!
//! The scheduler enforces `ReadWriteOncePod` too, but never sees a pod that sets `nodeName` itself. A pod
//! reserves a volume with a marker file in its directory, which survives kubelet restarts and is removed when
//! the pod's volumes are unmounted.

use std::{fs, io::Result as IoResult, path::PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::ListParams};

use super::{
    PodDirs,
    claim::{BoundClaim, claim_name, used_volumes},
    manager::{VolumeManager, io},
};
use crate::{
    Error, Result,
    host::{blocking::blocking, files::create_parent_dir},
    pod::spec::pod_ref,
};

/// Returns upstream's error for a `ReadWriteOncePod` volume that is already in use.
pub(super) fn in_use_error() -> Error {
    Error::Conflict(
        "volume uses the ReadWriteOncePod access mode and is already in use by another pod".to_owned(),
    )
}

impl VolumeManager {
    /// Reserves a `ReadWriteOncePod` volume for a pod, and fails with `Conflict` while another pod holds it.
    /// Does nothing for other access modes.
    pub(super) async fn reserve_exclusive(
        &self,
        pod: &Pod,
        bound: &BoundClaim,
        dirs: &PodDirs,
    ) -> Result<()> {
        if !is_exclusive(bound) {
            return Ok(());
        }
        let _guard = self.reservation_locks.lock(&bound.name).await;
        let path = reservation_path(dirs, &bound.name);
        let containers = dirs.containers();
        let (is_reserved, has_started) = blocking(move || Ok((path.exists(), containers.exists()))).await?;
        if is_reserved {
            return Ok(());
        }
        // Pods started by an earlier kubelet version have no `ReadWriteOncePod` marker file until their
        // volumes are mounted again.
        let users = if has_started { Vec::new() } else { self.pods_using(pod, bound).await? };
        let dirs = dirs.clone();
        let volume = bound.name.clone();
        blocking(move || reserve(&dirs, &volume, &users)).await
    }

    /// Returns the directories of the pods on this node that mount the PVC.
    async fn pods_using(&self, pod: &Pod, bound: &BoundClaim) -> Result<Vec<PodDirs>> {
        let api = Api::<Pod>::namespaced(self.client.clone(), &pod_ref(pod).namespace);
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", self.config.node_name));
        let pods = api.list(&on_node).await?;

        let users = pods.iter().filter(|other| uses_claim(other, bound));
        Ok(users.map(|other| self.dirs(&pod_ref(other).uid)).collect())
    }
}

fn uses_claim(pod: &Pod, bound: &BoundClaim) -> bool {
    let mut claims = used_volumes(pod).filter_map(|volume| claim_name(pod, volume));
    claims.any(|name| Some(name) == bound.claim.metadata.name)
}

fn is_exclusive(bound: &BoundClaim) -> bool {
    let claimed = bound.claim.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    claimed.chain(bound.spec.access_modes.iter().flatten()).any(|mode| mode == "ReadWriteOncePod")
}

fn reservation_path(dirs: &PodDirs, volume: &str) -> PathBuf {
    dirs.root().join("exclusive-volumes").join(volume)
}

fn reserve(pod_dirs: &PodDirs, volume: &str, users: &[PodDirs]) -> Result<()> {
    let path = reservation_path(pod_dirs, volume);
    let has_started = users.iter().any(|user| user.containers().exists());
    if has_started || is_reserved(pod_dirs, volume).map_err(io("check", &path))? {
        return Err(in_use_error());
    }

    create_parent_dir(&path).map_err(io("create", &path))?;
    fs::write(&path, "").map_err(io("create", &path))
}

/// Returns whether any pod has the marker file that reserves this `ReadWriteOncePod` volume. Unlike
/// [`PodDirs::others`], this fails on I/O errors.
fn is_reserved(pod_dirs: &PodDirs, volume: &str) -> IoResult<bool> {
    for entry in fs::read_dir(pod_dirs.root().parent().unwrap_or(pod_dirs.root()))? {
        let entry = entry?;
        if entry.path().is_dir()
            && reservation_path(&pod_dirs.sibling(&entry.file_name()), volume).try_exists()?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
