//! Custom templates for the pods that scrub volumes with the reclaim policy `Recycle`.

use crate::error::{Error, Result};
use k8s_openapi::api::core::v1::Pod;

/// Custom recycler pod templates. The pod's first volume is replaced by the one to scrub, and its name by
/// `recycler-for-VOLUME`. Unless the template says otherwise, it runs once, in the namespace `default`, on a node that
/// has the volume.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RecyclerTemplates {
    /// The recycler pod template for `hostPath` volumes.
    pub host_path: Option<Pod>,
    /// The recycler pod template for NFS volumes.
    pub nfs: Option<Pod>,
}

impl RecyclerTemplates {
    pub(crate) fn validate(&self) -> Result<()> {
        if !self.host_path.as_ref().is_none_or(mounts_first_volume)
            || !self.nfs.as_ref().is_none_or(mounts_first_volume)
        {
            return Err(Error::Config("no container of the recycler pod template mounts its first volume"));
        }
        Ok(())
    }
}

fn mounts_first_volume(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let Some([volume, ..]) = spec.volumes.as_deref() else { return false };
    let mut mounts = spec.containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.any(|mount| mount.name == volume.name)
}
