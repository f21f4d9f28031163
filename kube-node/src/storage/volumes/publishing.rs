//! Sets up a CSI volume for a pod: wait for attachment, stage, publish and apply `fsGroup`. Later syncs
//! republish and expand it.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, CSIVolumeSource, SecretReference};
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;
use kube_node_host::{kernel, mount_table};

use super::backed::VolumeSetupContext;
use super::claim::BoundClaim;
use super::error::{MountError, SetupStep};
use super::manager::{VolumeEvent, VolumeManager, VolumeSetupResult};
use super::plugins::StorageDriver;
use super::policy::{CsiDriverPolicy, access_mode};
use super::selinux::has_context_option;
use super::vol_data::{self, CsiVolumeData};
use crate::{
    Error, Result,
    host::blocking::blocking,
    pod::spec::pod_ref,
    seam::{AccessMode, PublishVolume, StageVolume, VolumeRef},
};

/// The resync interval for volumes that can be expanded or require republishing. Polling is needed because a
/// node is not allowed to watch PVCs.
pub(super) const RESYNC_INTERVAL: SignedDuration = SignedDuration::from_secs(30);

/// A CSI volume to set up for a pod.
pub(super) struct CsiPodVolume<'a> {
    pub(super) pod_volume: VolumeSetupContext<'a>,
    pub(super) source: &'a CSIPersistentVolumeSource,
    /// The PVC and its PV, or `None` for an inline volume.
    pub(super) bound: Option<&'a BoundClaim>,
    pub(super) vol_data: CsiVolumeData,
    pub(super) driver: StorageDriver,
    pub(super) policy: CsiDriverPolicy,
}

impl CsiPodVolume<'_> {
    /// Returns the volume name used in events: the PV's name, or the name in the pod for an inline volume.
    pub(super) fn display_name(&self) -> &str {
        self.bound.map_or(self.pod_volume.name, |bound| &bound.name)
    }

    /// Returns a function that wraps an error in upstream's event message for `step`.
    fn step_error(&self, step: SetupStep) -> impl Fn(Error) -> MountError {
        let is_block = self.bound.is_some_and(BoundClaim::is_block);
        let volume = self.display_name();

        move |error| match MountError::from(error) {
            MountError::Other(cause) if is_block => {
                MountError::Map { step, volume: volume.to_owned(), cause }
            }
            MountError::Other(cause) => MountError::Mount { step, volume: volume.to_owned(), cause },
            error => error,
        }
    }
}

impl VolumeManager {
    pub(super) async fn set_up_inline_csi(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        inline: &CSIVolumeSource,
    ) -> Result<VolumeSetupResult, MountError> {
        let pod = pod_ref(pod_volume.pod);
        let secret = inline.node_publish_secret_ref.as_ref().map(|secret| secret.name.clone());
        let source = CSIPersistentVolumeSource {
            driver: inline.driver.clone(),
            volume_handle: format!(
                "csi-{}",
                vol_data::sha256_hex(&format!("{}{}", pod.uid, pod_volume.name))
            ),
            fs_type: inline.fs_type.clone(),
            volume_attributes: inline.volume_attributes.clone(),
            node_publish_secret_ref: secret
                .map(|name| SecretReference { name: Some(name), namespace: Some(pod.namespace) }),
            ..CSIPersistentVolumeSource::default()
        };
        self.set_up_csi(pod_volume, &source, None).await
    }

    /// Sets up a CSI volume, and requests SELinux relabelling if its filesystem stores labels and it is not
    /// mounted with one.
    pub(super) async fn set_up_csi(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        source: &CSIPersistentVolumeSource,
        bound: Option<&BoundClaim>,
    ) -> Result<VolumeSetupResult, MountError> {
        let setup = self.sync_csi(pod_volume, source, bound).await?;
        let path = setup.volume.path.clone();
        if self.drivers.published(&path).is_some_and(|request| has_context_option(&request.mount_flags)) {
            return Ok(setup);
        }
        if !kernel::has_selinux() {
            return Ok(setup);
        }

        let has_labels =
            blocking(move || Ok(mount_table::containing(&path).is_ok_and(|mount| mount.has_selinux_labels)))
                .await?;
        Ok(if has_labels { setup.relabelled() } else { setup })
    }

    async fn sync_csi(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        source: &CSIPersistentVolumeSource,
        bound: Option<&BoundClaim>,
    ) -> Result<VolumeSetupResult, MountError> {
        let mut setup = pod_volume.setup_at(pod_volume.dir("csi").join(vol_data::TARGET_DIR));
        let published = self.drivers.published(&setup.volume.path);
        let next_sync = Some(self.clock.now() + RESYNC_INTERVAL);
        let driver = match self.drivers.plugins.get(&source.driver) {
            // An already published volume stays usable while its driver is unregistered.
            Err(_) if published.is_some() => return Ok(VolumeSetupResult { resync_at: next_sync, ..setup }),
            driver => driver?,
        };
        let spec = Api::<CSIDriver>::all(self.client.clone()).get_opt(&source.driver).await?;
        let policy = CsiDriverPolicy::new(spec.map(|driver| driver.spec), driver.is_built_in());
        let vol_data = match bound {
            Some(_) => CsiVolumeData::persistent(&source.driver, &source.volume_handle),
            None => CsiVolumeData::inline(&source.driver, &source.volume_handle),
        };
        let csi_volume = CsiPodVolume { pod_volume, source, bound, vol_data, driver, policy };

        let request = match published {
            None => self.stage_and_publish(&csi_volume, &setup).await?,
            Some(request) if csi_volume.policy.requires_republish() => {
                // The volume is published already, so a failure is only reported.
                if let Err(error) = self.publish(&csi_volume, request.clone()).await {
                    let message = csi_volume.step_error(SetupStep::Publish)(error).to_string();
                    setup.events.push(VolumeEvent::warning("FailedMount", message));
                }
                request
            }
            Some(request) => request,
        };

        let can_grow = bound.is_some()
            && csi_volume.driver.plugin.capabilities().expansion
            && !csi_volume.pod_volume.read_only;
        if can_grow {
            self.expand(&csi_volume, &request, &mut setup).await;
        }
        if can_grow || csi_volume.policy.requires_republish() {
            setup.resync_at = next_sync;
        }
        Ok(setup)
    }

    /// Stages and publishes a volume. This also runs after a kubelet restart, because the calls are
    /// idempotent and are needed after a reboot.
    async fn stage_and_publish(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        setup: &VolumeSetupResult,
    ) -> Result<PublishVolume, MountError> {
        let mut request = base_publish_request(csi_volume, setup)?;
        let is_exclusive = request.options.access_mode == AccessMode::ReadWriteOncePod;
        let label = self.reserve_with_label(csi_volume, &request.target_path, is_exclusive).await?;
        if let Some(label) = &label {
            request.mount_flags.push(format!("context=\"{label}\""));
        }

        // An inline volume is neither attached nor staged.
        if csi_volume.bound.is_some() {
            if csi_volume.policy.requires_attach() {
                let context = self.wait_for_attachment(csi_volume).await;
                request.options.publish_context =
                    context.map_err(csi_volume.step_error(SetupStep::Attach))?;
            }
            request.staging_path = vol_data::staging_path(&self.config.root_dir, &csi_volume.vol_data);
            self.stage(csi_volume, &request, label).await.map_err(csi_volume.step_error(SetupStep::Stage))?;
        }
        self.publish(csi_volume, request.clone()).await.map_err(csi_volume.step_error(SetupStep::Publish))?;

        // A driver with the `fs_group` capability has applied the group itself.
        let applies_fs_group = !request.options.block
            && !csi_volume.driver.plugin.capabilities().fs_group
            && csi_volume.policy.allows_chown(&request.fs_type, csi_volume.bound);
        if applies_fs_group && let Some(group) = csi_volume.pod_volume.group() {
            let target = request.target_path.clone();
            csi_volume.pod_volume.change_ownership(move || group.apply(&target)).await?;
        }
        self.drivers.record_published(request.clone());
        Ok(request)
    }

    async fn stage(
        &self,
        csi_volume: &CsiPodVolume<'_>,
        request: &PublishVolume,
        selinux_label: Option<String>,
    ) -> Result<()> {
        let selinux_label = selinux_label.unwrap_or_default();
        let PublishVolume { volume, staging_path, fs_type, mount_flags, fs_group, mut options, .. } =
            request.clone();
        options.secrets = self.secrets(csi_volume.source.node_stage_secret_ref.as_ref()).await?;
        let stage = StageVolume { volume, staging_path, fs_type, mount_flags, fs_group, options };
        self.drivers
            .stage(&csi_volume.driver, &csi_volume.vol_data, &stage, &request.target_path, selinux_label)
            .await
    }

    async fn publish(&self, csi_volume: &CsiPodVolume<'_>, mut request: PublishVolume) -> Result<()> {
        request.options.secrets = self.secrets(csi_volume.source.node_publish_secret_ref.as_ref()).await?;
        self.add_pod_info(csi_volume, &mut request).await?;
        self.drivers.publish(&csi_volume.driver, &request).await
    }
}

/// Builds the publish request from the volume and the pod alone, without secrets, tokens or publish context.
fn base_publish_request(csi_volume: &CsiPodVolume<'_>, setup: &VolumeSetupResult) -> Result<PublishVolume> {
    let CsiPodVolume { pod_volume, source, bound, .. } = csi_volume;
    csi_volume.policy.check_mode(&source.driver, bound.is_none())?;
    let mut request = PublishVolume {
        volume: VolumeRef {
            id: source.volume_handle.clone(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
        },
        target_path: setup.volume.path.clone(),
        read_only: pod_volume.read_only,
        fs_type: source.fs_type.clone().unwrap_or_default(),
        mount_flags: bound.map(BoundClaim::mount_options).unwrap_or_default().to_vec(),
        pod: pod_ref(pod_volume.pod),
        fs_group: super::fs_group::FsGroup::from_pod(pod_volume.pod).map(|group| group.id.into()),
        ..PublishVolume::default()
    };
    request.options.access_mode = access_mode(*bound);
    request.options.block = bound.is_some_and(BoundClaim::is_block);
    if request.options.block && !csi_volume.driver.plugin.capabilities().block {
        return Err(Error::Invalid(format!("driver {} does not support raw block volumes", source.driver)));
    }
    Ok(request)
}
