//! Resolves a PVC to its volume.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, HostPathVolumeSource, PersistentVolume, PersistentVolumeClaim, Pod, Volume,
};
use kube::{Api, Client};

use crate::{Error, Result, pod::spec::pod_ref, seam::PodRef};

/// Where a persistent volume is.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Backing {
    /// In a folder of the node, made when it is missing.
    HostPath(HostPathVolumeSource),
    /// At a path of the node.
    Local(PathBuf),
    /// With a driver; and the options that it is to be mounted with.
    Driver(Box<CSIPersistentVolumeSource>, Vec<String>),
}

/// The claim behind a volume, if there is one, and whether the pod only reads it.
pub(crate) fn claim_name(pod: &Pod, volume: &Volume) -> Option<(String, bool)> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(claim), _) => Some((claim.claim_name.clone(), claim.read_only.unwrap_or_default())),
        (None, Some(_)) => Some((format!("{}-{}", pod_ref(pod).name, volume.name), false)),
        (None, None) => None,
    }
}

/// What a claim in the pod's namespace is bound to. One that is `own` was made for the pod, and another of that name is somebody else's.
pub(super) async fn backing(client: &Client, pod: &Pod, name: &str, own: bool) -> Result<Backing> {
    let PodRef { namespace, name: pod, uid } = pod_ref(pod);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let claim = claims.get(name).await?;
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if own && !owners.any(|owner| owner.controller == Some(true) && owner.uid == uid) {
        let text =
            format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)");
        return Err(Error::Failed(text));
    }
    let is_bound = claim.status.is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    let bound = claim.spec.and_then(|spec| spec.volume_name).filter(|_| is_bound);
    let bound = bound.ok_or_else(|| Error::Failed(format!("PVC {namespace}/{name} is not bound")))?;
    let volume: PersistentVolume = Api::all(client.clone()).get(&bound).await?;
    let spec = volume.spec.unwrap_or_default();
    match (spec.host_path, spec.local, spec.csi) {
        (Some(source), ..) => Ok(Backing::HostPath(source)),
        (_, Some(local), _) => Ok(Backing::Local(PathBuf::from(local.path))),
        (_, _, Some(source)) => Ok(Backing::Driver(Box::new(source), spec.mount_options.unwrap_or_default())),
        _ => Err(Error::Unsupported("this kind of persistent volume")),
    }
}
