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
        let mounts = |pod: &Pod| {
            let spec = pod.spec.as_ref()?;
            let volume = spec.volumes.as_ref()?.first()?;
            let mut mounts = spec.containers.iter().flat_map(|it| it.volume_mounts.iter().flatten());
            mounts.find(|mount| mount.name == volume.name).map(drop)
        };
        match self.host_path.iter().chain(&self.nfs).all(|pod| mounts(pod).is_some()) {
            true => Ok(()),
            false => Err(Error::Config("no container of the recycler pod template mounts its first volume")),
        }
    }
}
