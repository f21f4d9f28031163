//! Resolves a PVC to its volume.

use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume,
};
use kube::{Api, Client};

use crate::{
    Error, Result,
    pod::spec::{pod_ref, spec_of},
    seam::PodRef,
};

/// A PVC and the PV that it is bound to.
#[derive(Debug, Clone, Default)]
pub(super) struct Bound {
    pub(super) claim: PersistentVolumeClaim,
    pub(super) name: String,
    pub(super) spec: PersistentVolumeSpec,
}

impl Bound {
    pub(super) fn is_block(&self) -> bool {
        self.spec.volume_mode.as_deref() == Some("Block")
    }

    pub(super) fn mount_options(&self) -> &[String] {
        self.spec.mount_options.as_deref().unwrap_or_default()
    }

    /// Fails if a container mounts a raw block volume, or wants a file system as a device.
    pub(super) fn check_mode(&self, pod: &Pod, volume: &str) -> Result<()> {
        let spec = spec_of(pod);
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let (is_misused, mode, field) = match self.is_block() {
            true => (
                containers.any(|c| c.volume_mounts.iter().flatten().any(|m| m.name == volume)),
                "Block",
                "volumeMounts",
            ),
            false => (
                containers.any(|c| c.volume_devices.iter().flatten().any(|d| d.name == volume)),
                "Filesystem",
                "volumeDevices",
            ),
        };
        match is_misused {
            true => Err(Error::Invalid(format!(
                "volume {volume} has volumeMode {mode}, but is specified in {field}"
            ))),
            false => Ok(()),
        }
    }
}

/// The claim behind a volume, if there is one, and whether the pod only reads it.
pub(crate) fn claim_name(pod: &Pod, volume: &Volume) -> Option<(String, bool)> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(claim), _) => Some((claim.claim_name.clone(), claim.read_only.unwrap_or_default())),
        (None, Some(_)) => Some((format!("{}-{}", pod_ref(pod).name, volume.name), false)),
        (None, None) => None,
    }
}

/// Whether a volume is a PVC that no container of the pod mounts or maps. Such a one is not set up.
pub(super) fn is_unused(pod: &Pod, volume: &Volume) -> bool {
    let spec = spec_of(pod);
    let lasting = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let ephemeral =
        spec.ephemeral_containers.iter().flatten().map(|it| (&it.volume_mounts, &it.volume_devices));
    let mut all = lasting.map(|it| (&it.volume_mounts, &it.volume_devices)).chain(ephemeral);
    claim_name(pod, volume).is_some()
        && !all.any(|(mounts, devices)| {
            mounts.iter().flatten().any(|it| it.name == volume.name)
                || devices.iter().flatten().any(|it| it.name == volume.name)
        })
}

/// What a claim in the pod's namespace is bound to. One that is `own` was made for the pod, and another of that name is somebody else's.
pub(super) async fn bound(client: &Client, pod: &Pod, name: &str, own: bool) -> Result<Bound> {
    let PodRef { namespace, name: pod, uid } = pod_ref(pod);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let claim = claims.get(name).await?;
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if own && !owners.any(|owner| owner.controller == Some(true) && owner.uid == uid) {
        let text =
            format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)");
        return Err(Error::Failed(text));
    }
    let is_bound = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    let bound = claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()).filter(|_| is_bound);
    let name = bound.ok_or_else(|| Error::Failed(format!("PVC {namespace}/{name} is not bound")))?;
    let volume: PersistentVolume = Api::all(client.clone()).get(&name).await?;
    Ok(Bound { claim, name, spec: volume.spec.unwrap_or_default() })
}
