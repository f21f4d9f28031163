//! The way of a CSI volume into a pod: attachment, stage, publish, `fsGroup`; and later republishing and expansion.

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, CSIVolumeSource, SecretReference};
use k8s_openapi::api::storage::v1::CSIDriver;
use kube::Api;

use super::backed::Use;
use super::blocking;
use super::claim::Bound;
use super::manager::{Made, VolumeManager};
use super::notes::{self, Note};
use super::plugins::Driver;
use super::policy::{Policy, access_mode};
use crate::events::Level;
use crate::pod::spec::pod_ref;
use crate::seam::{AccessMode, PublishVolume, StageVolume, VolumeRef};
use crate::{Error, Result};

/// How often a volume that can grow or must be republished is looked at. A node may not watch PVCs.
const REFRESH: SignedDuration = SignedDuration::from_secs(30);

/// A CSI volume that a pod wants.
pub(super) struct Wanted<'a> {
    pub(super) using: Use<'a>,
    pub(super) source: &'a CSIPersistentVolumeSource,
    /// `None` for an inline volume.
    pub(super) bound: Option<&'a Bound>,
    pub(super) note: Note,
    pub(super) driver: Driver,
    pub(super) policy: Policy,
}

impl Wanted<'_> {
    /// What events call it.
    pub(super) fn label(&self) -> &str {
        self.bound.map_or(self.using.name, |bound| &bound.name)
    }

    /// An error as upstream's event has it.
    fn failed(&self, step: &'static str) -> impl Fn(Error) -> Error {
        move |error| {
            Error::Failed(format!("MountVolume.{step} failed for volume {:?} : {error}", self.label()))
        }
    }
}

impl VolumeManager {
    pub(super) async fn inline(&self, using: Use<'_>, inline: &CSIVolumeSource) -> Result<Made> {
        let pod = pod_ref(using.pod);
        let secret = inline.node_publish_secret_ref.as_ref().map(|secret| secret.name.clone());
        let source = CSIPersistentVolumeSource {
            driver: inline.driver.clone(),
            volume_handle: format!("csi-{}", notes::digest(&format!("{}{}", pod.uid, using.name))),
            fs_type: inline.fs_type.clone(),
            volume_attributes: inline.volume_attributes.clone(),
            node_publish_secret_ref: secret
                .map(|name| SecretReference { name: Some(name), namespace: Some(pod.namespace) }),
            ..CSIPersistentVolumeSource::default()
        };
        self.csi(using, &source, None).await
    }

    pub(super) async fn csi(
        &self,
        using: Use<'_>,
        source: &CSIPersistentVolumeSource,
        bound: Option<&Bound>,
    ) -> Result<Made> {
        let mut made = using.made(using.dirs.volume("csi", using.name).join(notes::TARGET));
        let (published, later) =
            (self.drivers.published(&made.volume.path), Some(self.clock.now() + REFRESH));
        let driver = match self.drivers.plugins.get(&source.driver) {
            // A running pod does not need the driver.
            Err(_) if published.is_some() => return Ok(Made { renew: later, ..made }),
            driver => driver?,
        };
        let spec = Api::<CSIDriver>::all(self.client.clone()).get_opt(&source.driver).await?;
        let policy = Policy::new(spec.map(|driver| driver.spec), driver.socket.is_none());
        let note = Note::new(&source.driver, &source.volume_handle, bound.is_none());
        let wanted = Wanted { using, source, bound, note, driver, policy };
        let request = match published {
            None => self.set_up(&wanted, &made).await?,
            Some(request) if wanted.policy.republishes() => {
                let again = self.publish(&wanted, request.clone()).await.map_err(wanted.failed("SetUp"));
                made.notices
                    .extend(again.err().map(|error| (Level::Warning, "FailedMount", error.to_string())));
                request
            }
            Some(request) => request,
        };
        let can_grow =
            bound.is_some() && wanted.driver.plugin.supports_expansion() && !wanted.using.read_only;
        if can_grow {
            made.notices.extend(self.expand(&wanted, &request).await);
        }
        Ok(Made { renew: later.filter(|_| can_grow || wanted.policy.republishes()), ..made })
    }

    /// Also after a restart of the kubelet: the calls are idempotent, and after a reboot they are needed.
    async fn set_up(&self, wanted: &Wanted<'_>, made: &Made) -> Result<PublishVolume> {
        let mut request = request(wanted, made)?;
        let is_exclusive = request.options.access_mode == AccessMode::ReadWriteOncePod;
        self.drivers.reserve(&wanted.note, &request.target_path, is_exclusive).await?;
        if wanted.bound.is_some() {
            if wanted.policy.attaches() {
                let context = self.attachment(wanted).await;
                request.options.publish_context = context.map_err(wanted.failed("WaitForAttach"))?;
            }
            request.staging_path = notes::staging_path(&self.config.root_dir, &wanted.note);
            self.stage(wanted, &request).await.map_err(wanted.failed("MountDevice"))?;
        }
        self.publish(wanted, request.clone()).await.map_err(wanted.failed("SetUp"))?;
        let chowns = !request.options.block
            && !wanted.driver.plugin.applies_group()
            && wanted.policy.allows_chown(&request.fs_type, wanted.bound);
        if let Some(group) = wanted.using.group().filter(|_| chowns) {
            let target = request.target_path.clone();
            blocking(move || group.give(&target)).await?;
        }
        self.drivers.remember(request.clone());
        Ok(request)
    }

    async fn stage(&self, wanted: &Wanted<'_>, request: &PublishVolume) -> Result<()> {
        let PublishVolume { volume, staging_path, fs_type, mount_flags, fs_group, mut options, .. } =
            request.clone();
        options.secrets = self.secrets(wanted.source.node_stage_secret_ref.as_ref()).await?;
        let stage = StageVolume { volume, staging_path, fs_type, mount_flags, fs_group, options };
        self.drivers.stage(&wanted.driver, &wanted.note, &stage).await
    }

    async fn publish(&self, wanted: &Wanted<'_>, mut request: PublishVolume) -> Result<()> {
        request.options.secrets = self.secrets(wanted.source.node_publish_secret_ref.as_ref()).await?;
        self.add_pod_info(wanted, &mut request).await?;
        wanted.driver.plugin.publish(&request).await
    }
}

/// What the volume and the pod say by themselves: no secrets, tokens or publish context.
fn request(wanted: &Wanted<'_>, made: &Made) -> Result<PublishVolume> {
    let Wanted { using, source, bound, .. } = wanted;
    wanted.policy.check_mode(&source.driver, bound.is_none())?;
    let mut request = PublishVolume {
        volume: VolumeRef {
            id: source.volume_handle.clone(),
            attributes: source.volume_attributes.clone().unwrap_or_default(),
        },
        target_path: made.volume.path.clone(),
        read_only: using.read_only,
        fs_type: source.fs_type.clone().unwrap_or_default(),
        mount_flags: bound.map(Bound::mount_options).unwrap_or_default().to_vec(),
        pod: pod_ref(using.pod),
        fs_group: super::ownership::Group::of(using.pod).map(|group| group.id.into()),
        ..PublishVolume::default()
    };
    (request.options.access_mode, request.options.block) =
        (access_mode(*bound), bound.is_some_and(Bound::is_block));
    if request.options.block && !wanted.driver.plugin.supports_block() {
        return Err(Error::Invalid(format!("driver {} does not support raw block volumes", source.driver)));
    }
    Ok(request)
}
