//! Resolves a PVC to its PersistentVolume.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{
    EnvVar, Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume, VolumeDevice,
    VolumeMount,
};
use kube::{Api, Client, ResourceExt};
use serde::{Deserialize, Serialize};

use super::{MountError, PodDirs, manager::io, vol_data::sha256_hex};
use crate::{
    Error, Result,
    host::blocking::blocking,
    pod::{
        node_affinity::matches_term,
        spec::{pod_ref, regular_containers},
    },
    seam::PodRef,
};

const PROTECTION_FINALIZER: &str = "kubernetes.io/pvc-protection";
/// The deprecated form of a PV's `mountOptions`. It takes precedence, but does not apply to CSI.
const MOUNT_OPTIONS_ANNOTATION: &str = "volume.beta.kubernetes.io/mount-options";
const PROVISIONED_BY_ANNOTATION: &str = "pv.kubernetes.io/provisioned-by";
/// The provisioner whose volumes are a node's [`LocalVolumes`](super::LocalVolumes).
const LOCAL_PROVISIONER: &str = "kube-node/local-path";

/// A PVC and the PV that it is bound to.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct BoundClaim {
    pub(super) claim: PersistentVolumeClaim,
    pub(super) name: String,
    pub(super) spec: PersistentVolumeSpec,
    /// The supplemental group that the PV's annotation gives to its pods.
    pub(super) gid: Option<u32>,
    /// The PV's provisioner, which is empty if a user wrote it. `None` in a record of an earlier release.
    provisioner: Option<String>,
}

impl BoundClaim {
    /// Returns the PVC as fetched, unless it no longer leads to the PV that the pod has mounted.
    pub(super) async fn resolve(dirs: &PodDirs, name: &str, fetched: Result<Self>) -> Result<Self> {
        let Some(mounted) = Self::mounted(dirs, name).await? else { return fetched };

        // A pod keeps the PV that it has mounted, even if the PVC cannot be fetched or is bound to another.
        let is_same_volume = fetched.as_ref().is_ok_and(|fetched| fetched.name == mounted.name);
        if is_same_volume { fetched } else { Ok(mounted) }
    }

    /// Reads the record of a PVC that the pod has mounted. An unreadable record counts as none, because a mount
    /// does not depend on it: the PVC as fetched is used then.
    async fn mounted(dirs: &PodDirs, name: &str) -> Result<Option<Self>> {
        let path = Self::record_path(dirs, name);
        match blocking(move || Ok(Self::read_record(&path))).await? {
            Ok(record) => Ok(Some(record)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => {
                tracing::debug!(claim = name, %error, "ignoring the unreadable record of a mounted PVC");
                Ok(None)
            }
        }
    }

    fn read_record(path: &Path) -> std::io::Result<Self> {
        Ok(serde_json::from_slice(&std::fs::read(path)?)?)
    }

    /// Records a mounted PVC in the pod's directory, and returns whether it is new there.
    pub(super) async fn record(mut self, dirs: &PodDirs) -> Result<bool> {
        // A stale status must not start an expansion.
        self.claim.status = None;
        self.claim.metadata.managed_fields = None;
        let path = Self::record_path(dirs, &self.claim.name_any());
        let text = serde_json::to_vec(&self).map_err(|error| Error::Invalid(error.to_string()))?;

        blocking(move || {
            if path.exists() {
                return Ok(false);
            }
            kube_shared_base::file::replace(&path, 0o600, &text).map_err(io("write", &path))?;
            Ok(true)
        })
        .await
    }

    /// The name is hashed because `claimName` is free text.
    fn record_path(dirs: &PodDirs, name: &str) -> PathBuf {
        dirs.root().join(format!("pvc-{}.json", sha256_hex(name)))
    }

    /// Fails if the PVC is about to disappear, or if the PV belongs to another PVC or to other nodes. A pod
    /// with `nodeName` skips the scheduler's check.
    pub(super) async fn check_usable(&self, client: &Client, node: &str) -> Result<(), MountError> {
        let is_protected = self.claim.finalizers().iter().any(|it| it == PROTECTION_FINALIZER);
        if self.claim.metadata.deletion_timestamp.is_some() && !is_protected {
            return Err(Error::Failed(format!("PVC {} is being deleted", self.claim.name_any())).into());
        }

        let name = &self.name;
        let owner = self.spec.claim_ref.as_ref().and_then(|claim| claim.uid.clone());
        if owner.is_some() && owner != self.claim.uid() {
            return Err(Error::Failed(format!("PV {name} is bound to another PVC")).into());
        }

        let required = self.spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
        let Some(required) = required else { return Ok(()) };
        let object = Api::<Node>::all(client.clone()).get(node).await?;
        if !required.node_selector_terms.iter().any(|term| matches_term(term, node, object.labels())) {
            return Err(MountError::NodeAffinity { volume: name.clone() });
        }
        Ok(())
    }

    /// Whether the built-in provisioner, rather than a user, has chosen the PV's `path`.
    pub(super) fn is_provisioned_at(&self, path: &Path) -> bool {
        let is_provisioned = match &self.provisioner {
            Some(provisioner) => provisioner == LOCAL_PROVISIONER,
            // An earlier release's record lacks the provisioner, which leaves only the generated name to go by.
            None => self.name.starts_with("pvc-"),
        };
        is_provisioned && path.ends_with(&self.name)
    }

    pub(super) fn is_block(&self) -> bool {
        self.spec.volume_mode.as_deref() == Some("Block")
    }

    pub(super) fn mount_options(&self) -> &[String] {
        self.spec.mount_options.as_deref().unwrap_or_default()
    }

    /// Fails if a container lists a raw block volume in `volumeMounts`, or a filesystem volume in `volumeDevices`.
    pub(super) fn check_mode(&self, pod: &Pod, volume: &str) -> Result<()> {
        let is_block = self.is_block();
        for container in regular_containers(pod) {
            if is_block && container.volume_mounts.iter().flatten().any(|mount| mount.name == volume) {
                return Err(Error::Invalid(format!(
                    "volume {volume} has volumeMode Block, but is specified in volumeMounts"
                )));
            }
            if !is_block && container.volume_devices.iter().flatten().any(|device| device.name == volume) {
                return Err(Error::Invalid(format!(
                    "volume {volume} has volumeMode Filesystem, but is specified in volumeDevices"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the name of the PVC behind a volume, if any.
pub(crate) fn claim_name(pod: &Pod, volume: &Volume) -> Option<String> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(claim), _) => Some(claim.claim_name.clone()),
        (None, Some(_)) => Some(format!("{}-{}", pod_ref(pod).name, volume.name)),
        (None, None) => None,
    }
}

/// Returns whether a volume refers to a PVC with `readOnly` set.
pub(super) fn is_read_only_claim(volume: &Volume) -> bool {
    volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true))
}

/// Returns whether a container of the pod can write to the PVC `claim`.
pub(crate) fn writes_to_claim(pod: &Pod, claim: &str) -> bool {
    declared_volumes(pod).any(|volume| {
        claim_name(pod, volume).is_some_and(|name| name == claim)
            && !is_read_only_claim(volume)
            && container_references(pod).any(|references| references.writes_to(&volume.name))
    })
}

/// Returns the name of the PV that a pod has mounted for a PVC, if that is recorded.
pub(crate) async fn mounted_volume(dirs: &PodDirs, claim: &str) -> Option<String> {
    match BoundClaim::mounted(dirs, claim).await {
        Ok(record) => record.map(|bound| bound.name),
        Err(error) => {
            tracing::debug!(claim, %error, "failed to look up the PV that a pod has mounted");
            None
        }
    }
}

/// Returns all volumes in the pod's spec.
pub(super) fn declared_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

/// Returns the volumes that a container mounts or maps. The others are not set up.
pub(crate) fn used_volumes(pod: &Pod) -> impl Iterator<Item = &Volume> {
    declared_volumes(pod)
        .filter(|volume| container_references(pod).any(|references| references.contains(&volume.name)))
}

/// The fields through which a regular or an ephemeral container can refer to a volume.
struct VolumeReferences<'a> {
    mounts: &'a [VolumeMount],
    devices: &'a [VolumeDevice],
    env: &'a [EnvVar],
}

impl VolumeReferences<'_> {
    fn contains(&self, volume: &str) -> bool {
        let mut env_files =
            self.env.iter().filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref());
        self.mounts.iter().any(|mount| mount.name == volume)
            || env_files.any(|file| file.volume_name == volume)
            || self.devices.iter().any(|device| device.name == volume)
    }

    fn writes_to(&self, volume: &str) -> bool {
        self.mounts.iter().any(|mount| mount.name == volume && mount.read_only != Some(true))
    }
}

fn container_references(pod: &Pod) -> impl Iterator<Item = VolumeReferences<'_>> {
    let regular = regular_containers(pod).map(|container| VolumeReferences {
        mounts: container.volume_mounts.as_deref().unwrap_or_default(),
        devices: container.volume_devices.as_deref().unwrap_or_default(),
        env: container.env.as_deref().unwrap_or_default(),
    });
    let ephemeral_containers = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    let ephemeral = ephemeral_containers.map(|container| VolumeReferences {
        mounts: container.volume_mounts.as_deref().unwrap_or_default(),
        devices: container.volume_devices.as_deref().unwrap_or_default(),
        env: container.env.as_deref().unwrap_or_default(),
    });
    regular.chain(ephemeral)
}

/// Fetches a PVC in the pod's namespace and its bound PV. If `is_ephemeral`, the PVC must be controlled by the pod.
pub(super) async fn get_bound_claim(
    client: &Client,
    pod: &Pod,
    name: &str,
    is_ephemeral: bool,
) -> Result<BoundClaim> {
    let PodRef { namespace, name: pod, uid } = pod_ref(pod);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let claim = claims.get(name).await?;
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if is_ephemeral && !owners.any(|owner| owner.controller == Some(true) && owner.uid == uid) {
        let text =
            format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)");
        return Err(Error::Failed(text));
    }

    let is_bound = claim.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
    let name = match claim.spec.as_ref().and_then(|spec| spec.volume_name.clone()) {
        Some(volume_name) if is_bound => volume_name,
        _ => return Err(Error::Failed(format!("PVC {namespace}/{name} is not bound"))),
    };

    let volume: PersistentVolume = Api::all(client.clone()).get(&name).await?;
    // `volumeName` is free text that goes into the URL unescaped, and then names a directory on the node.
    if volume.metadata.name.as_ref() != Some(&name) {
        return Err(Error::Invalid(format!("volumeName {name:?} is not the name of a PersistentVolume")));
    }

    let gid = volume.annotations().get("pv.beta.kubernetes.io/gid").and_then(|gid| gid.parse().ok());
    let options = volume.annotations().get(MOUNT_OPTIONS_ANNOTATION).cloned();
    let provisioner = volume.annotations().get(PROVISIONED_BY_ANNOTATION).cloned().unwrap_or_default();
    let mut spec = volume.spec.unwrap_or_default();
    if spec.csi.is_none()
        && let Some(options) = options
    {
        spec.mount_options =
            Some(options.split(',').filter(|option| !option.is_empty()).map(str::to_owned).collect());
    }

    Ok(BoundClaim { claim, name, spec, gid, provisioner: Some(provisioner) })
}
