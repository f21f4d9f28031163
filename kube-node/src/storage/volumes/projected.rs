//! Sets up the volumes whose files the kubelet writes: configMap, secret, downwardAPI and projected.

use k8s_openapi::api::core::v1::{Pod, Volume};
use parking_lot::Mutex;

use super::{
    MountError, PodDirs,
    atomic_writer::VolumePayload,
    fs_group::FsGroup,
    local::{self, ProjectedVolumeKind},
    manager::{VolumeManager, VolumeSetupResult, VolumeWriteAccess},
    payload::{VolumePayloadInputs, payload, projections, volume_references},
    userns,
};
use crate::{
    Error,
    host::blocking::blocking,
    pod::{byte_budget::ByteBudget, downward_api::DownwardApiContext},
    seam::IdRange,
    state::pod_data::PodData,
};

/// The size up to which files are written without holding their namespace's permit.
const SMALL_PAYLOAD_BYTES: usize = 32 << 10;

/// The values that the volumes of a pod share during one mount.
pub(super) struct PodMountContext<'a> {
    pub(super) pod: &'a Pod,
    pub(super) dirs: &'a PodDirs,
    pub(super) fields: &'a DownwardApiContext,
    pub(super) users: Option<IdRange>,
    pub(super) file_budget: Mutex<ByteBudget>,
}

impl VolumeManager {
    pub(super) fn file_budget(&self) -> ByteBudget {
        self.limiter.budget("the files of the pod's configMap, secret, downwardAPI and projected volumes")
    }

    pub(super) async fn set_up_projected(
        &self,
        context: &PodMountContext<'_>,
        volume: &Volume,
    ) -> Result<VolumeSetupResult, MountError> {
        let PodMountContext { pod, dirs, fields, users, .. } = *context;
        let (inputs, resync_at) =
            self.sources.fetch_inputs(pod, volume, fields.clone(), &self.limiter).await?;
        let mut files = self.build_files(pod, volume, &inputs, &mut context.file_budget.lock())?;

        // The fetched objects hold one of the namespace's permits. Large files keep it until they are written, which
        // limits how many are in memory. Small ones give it back, so that the disk does not delay other fetches.
        if tmpfs_bytes(&files) <= SMALL_PAYLOAD_BYTES {
            drop(inputs);
        }

        let kind = ProjectedVolumeKind::from_volume(volume);
        let path = dirs.volume(kind.plugin_name(), &volume.name);
        let target = path.clone();
        let size = local::tmpfs_size(None, pod, fields);
        let medium = blocking(move || Ok(kind.medium(&target, size))).await?;

        let shift = if medium.is_some() { userns::shift_in_memory(users) } else { None };
        let group = FsGroup::from_pod(pod).and_then(|group| userns::shifted(group.id, shift));
        if let Some(range) = shift {
            // A file without an owner belongs to the pod's root user.
            for file in files.values_mut() {
                file.owner = range.map_to_host(file.owner.unwrap_or(0));
            }
        }

        let now = self.clock.now();
        let target = path.clone();
        blocking(move || local::write_files(&target, medium.as_ref(), &files, group, now)).await?;
        let mut setup = VolumeSetupResult::new(path, VolumeWriteAccess::Kubelet).relabelled();
        setup.volume.host_ids = shift.is_some();
        Ok(VolumeSetupResult { resync_at, ..setup })
    }

    /// Checks the volumes of a pod on a simulated node, which writes no files: fails as a mount would if a
    /// ConfigMap, Secret or key is missing. Volumes with a ServiceAccount token or a pod certificate are
    /// skipped, because nothing would read them.
    pub(super) async fn check_projected(
        &self,
        pod: &Pod,
        fields: DownwardApiContext,
    ) -> Result<(), MountError> {
        let mut budget = self.file_budget();
        for volume in super::used_volumes(pod) {
            if has_credential(volume) || volume_references(volume).is_empty() {
                continue;
            }
            let (inputs, _) = self.sources.fetch_inputs(pod, volume, fields.clone(), &self.limiter).await?;
            self.build_files(pod, volume, &inputs, &mut budget).map_err(|error| error.for_volume(volume))?;
        }
        Ok(())
    }

    /// Builds a volume's files, and charges the pod for those that stay in memory.
    fn build_files(
        &self,
        pod: &Pod,
        volume: &Volume,
        inputs: &VolumePayloadInputs,
        budget: &mut ByteBudget,
    ) -> Result<VolumePayload, MountError> {
        let files = match payload(pod, volume, inputs, budget) {
            Err(error) if budget.is_exceeded() => return Err(too_large(volume, &error)),
            files => files?,
        };

        // Only a configMap volume is on disk.
        if ProjectedVolumeKind::from_volume(volume) != ProjectedVolumeKind::ConfigMap {
            let data = PodData::Volume(volume.name.clone());
            self.limiter.charge(pod, data, tmpfs_bytes(&files)).map_err(|error| too_large(volume, &error))?;
        }
        Ok(files)
    }
}

fn too_large(volume: &Volume, error: &Error) -> MountError {
    MountError::TooLarge(Error::Failed(format!("volume {:?}: {error}", volume.name)))
}

fn has_credential(volume: &Volume) -> bool {
    projections(volume)
        .iter()
        .any(|part| part.service_account_token.is_some() || part.pod_certificate.is_some())
}

/// Returns the memory that files take in a tmpfs: whole pages, and an inode for each component of their paths.
fn tmpfs_bytes(files: &VolumePayload) -> usize {
    const PAGE_BYTES: usize = 4096;
    const INODE_BYTES: usize = 1024;

    let mut bytes = 0;
    for (path, file) in files {
        bytes += file.data.len().next_multiple_of(PAGE_BYTES) + path.components().count() * INODE_BYTES;
    }
    bytes
}
