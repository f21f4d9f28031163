//! Volumes backed by storage outside the pod: PersistentVolumes of any source, NFS exports, and inline CSI volumes.

use std::{
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::{LocalVolumeSource, NFSVolumeSource, Pod, Volume};
use kube::ResourceExt;

use super::MountError;
use super::claim::{BoundClaim, claim_name, get_bound_claim, is_read_only_claim, writes_to_claim};
use super::filesystem::{self, with_option};
use super::fs_group::{FsGroup, warn_while_slow};
use super::manager::{VolumeEvent, VolumeManager, VolumeSetupResult, VolumeWriteAccess, io};
use super::{PodDirs, TrackedVolume, capacity_bytes, dir_names, host};
use crate::{
    Error, Result,
    host::{
        blocking::{self, blocking},
        files::create_kubelet_dir,
    },
    pod::pressure::is_critical,
    state::events::{KubeletEventRecorder, Level},
};

/// The context for setting up one volume for one pod: the pod, its directories, and the read-only and
/// `fsGroup` settings.
pub(super) struct VolumeSetupContext<'a> {
    pub(super) pod: &'a Pod,
    /// The volume's name in the pod spec.
    pub(super) name: &'a str,
    pub(super) dirs: &'a PodDirs,
    /// The name of the volume's directory, if it is named after its PV.
    pv_dir_name: Option<String>,
    pub(super) read_only: bool,
    /// Whether none of the pod's containers has started yet.
    is_new: bool,
    /// The pod's `fsGroup`, but only until the first container starts, so that ownership changes made by
    /// containers are preserved.
    group: Option<FsGroup>,
    events: Option<&'a KubeletEventRecorder>,
}

impl VolumeSetupContext<'_> {
    /// Returns the `fsGroup` to apply to the volume's files, or `None` if the volume is read-only.
    pub(super) fn group(&self) -> Option<FsGroup> {
        if self.read_only { None } else { self.group }
    }

    /// Runs blocking work that applies [`Self::group`], and records events if it keeps the pod waiting.
    pub(super) async fn change_ownership(
        &self,
        work: impl FnOnce() -> Result<()> + Send + 'static,
    ) -> Result<()> {
        warn_while_slow(self.name, blocking(work), |message| self.warn_of_slow_change(message)).await
    }

    fn warn_of_slow_change(&self, message: String) {
        if self.group().is_some()
            && let Some(events) = self.events
        {
            events.pod(self.pod, None, Level::Warning, "VolumePermissionChangeInProgress", message);
        }
    }

    /// Returns the volume's directory under the pod's.
    pub(super) fn dir(&self, plugin: &str) -> PathBuf {
        self.dirs.volume(plugin, self.pv_dir_name.as_deref().unwrap_or(self.name))
    }

    /// Returns whether the directory of a PV is named after the pod's volume, as in earlier releases.
    fn has_legacy_layout(&self) -> bool {
        self.pv_dir_name.is_none()
    }

    /// Names the volume's directory after its PV, unless the pod has the layout of an earlier release.
    async fn named_after(self, volume: &Volume, bound: &BoundClaim) -> Result<Self> {
        let name = dir_names::for_claim(self.pod, volume, &bound.name);
        let dirs = self.dirs.clone();
        let volume = volume.name.clone();
        let pv_dir_name = blocking(move || {
            let is_recorded =
                dir_names::record(&dirs, &volume, &name).map_err(io("write", &dirs.volume_names()))?;
            Ok(is_recorded.then_some(name))
        })
        .await?;
        Ok(Self { pv_dir_name, ..self })
    }

    /// Returns the result for a volume that is ready at `path`.
    pub(super) fn setup_at(&self, path: PathBuf) -> VolumeSetupResult {
        let writer = if self.read_only { VolumeWriteAccess::ReadOnly } else { VolumeWriteAccess::Containers };
        VolumeSetupResult::new(path, writer)
    }

    /// Makes the volume read-only if its source specifies `readOnly`.
    pub(super) fn with_read_only(self, read_only: Option<bool>) -> Self {
        Self { read_only: self.read_only || read_only == Some(true), ..self }
    }
}

impl VolumeManager {
    pub(super) async fn set_up_backed(
        &self,
        pod: &Pod,
        volume: &Volume,
        dirs: &PodDirs,
    ) -> Result<VolumeSetupResult, MountError> {
        let containers_dir = dirs.containers();
        let is_new = blocking(move || Ok(!containers_dir.exists())).await?;
        let pod_volume = VolumeSetupContext {
            pod,
            name: &volume.name,
            dirs,
            pv_dir_name: None,
            read_only: false,
            is_new,
            group: if is_new { FsGroup::from_pod(pod) } else { None },
            events: self.events.as_ref(),
        };

        if let Some(claim) = claim_name(pod, volume) {
            let fetched = get_bound_claim(&self.client, pod, &claim, volume.ephemeral.is_some()).await;
            let bound = BoundClaim::resolve(dirs, &claim, fetched).await?;
            bound.check_mode(pod, &volume.name)?;
            if is_new {
                bound.check_usable(&self.client, &self.config.node_name).await?;
            }
            self.reserve_exclusive(pod, &bound, dirs).await?;

            let read_only = is_read_only_claim(volume);
            let pod_volume = pod_volume.with_read_only(Some(read_only)).named_after(volume, &bound).await?;
            return self.set_up_claim(pod_volume, bound).await;
        }
        if let Some(source) = &volume.csi {
            return self.set_up_inline_csi(pod_volume.with_read_only(source.read_only), source).await;
        }
        if let Some(source) = &volume.nfs {
            return Ok(mount_nfs(pod_volume.with_read_only(source.read_only), source, &[]).await?);
        }
        Err(Error::Unsupported("this kind of volume").into())
    }

    async fn set_up_claim(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        bound: BoundClaim,
    ) -> Result<VolumeSetupResult, MountError> {
        let dirs = pod_volume.dirs;
        let mut setup = self.set_up_persistent(pod_volume, &bound).await?;
        setup.is_block = bound.is_block();
        setup.gid = bound.gid;
        setup.warn_of_read_only_expansion(&bound);

        // Containers need neither the link nor the record, so a full disk must not fail the mount.
        let name = bound.name.clone();
        if setup.is_block
            && let Err(error) = link_device(setup.volume.path.clone(), dirs, &bound).await
        {
            tracing::warn!(volume = name, %error, "failed to link a block volume, using it anyway");
        }

        match bound.record(dirs).await {
            Ok(is_first) if is_first && setup.is_block => {
                let message = format!("MapVolume.MapPodDevice succeeded for volume {name:?}");
                setup.events.push(VolumeEvent::normal("SuccessfulMountVolume", message));
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(volume = name, %error, "failed to record a volume, using it anyway"),
        }
        Ok(setup)
    }

    async fn set_up_persistent(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        bound: &BoundClaim,
    ) -> Result<VolumeSetupResult, MountError> {
        let spec = &bound.spec;
        if let Some(source) = &spec.csi {
            return self.set_up_csi(pod_volume.with_read_only(source.read_only), source, Some(bound)).await;
        }
        if let Some(source) = &spec.local {
            return self.set_up_local(pod_volume, source, bound).await;
        }

        // The remaining sources provide only filesystems.
        if bound.is_block() {
            return Err(Error::Unsupported("volumeMode Block of this kind of persistent volume").into());
        }
        if let Some(source) = &spec.host_path {
            let path = self.set_up_host_path(pod_volume.pod, source).await?;
            return Ok(apply_host_path_options(pod_volume, path, bound).await?);
        }
        if let Some(source) = &spec.nfs {
            let pod_volume = pod_volume.with_read_only(source.read_only);
            return Ok(mount_nfs(pod_volume, source, bound.mount_options()).await?);
        }
        Err(Error::Unsupported("this kind of persistent volume").into())
    }

    /// Sets up a `local` PersistentVolume, which is a directory or a block device on the node.
    async fn set_up_local(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        source: &LocalVolumeSource,
        bound: &BoundClaim,
    ) -> Result<VolumeSetupResult, MountError> {
        let mut path = PathBuf::from(&source.path);
        if let Some(local) = &self.local
            && bound.is_provisioned_at(&path)
        {
            path = local.resolve(&bound.name, &path).await?;
        }

        let is_device =
            blocking::metadata(&path).await.is_ok_and(|found| found.file_type().is_block_device());
        if is_device {
            let setup = if bound.is_block() {
                pod_volume.setup_at(path.clone())
            } else {
                let fs_type = source.fs_type.as_deref().unwrap_or_default();
                self.mount_device(pod_volume, &path, fs_type, bound).await?
            };
            return Ok(self.expand_local(bound, Some(path.as_path()), setup).await);
        }

        if bound.is_block() {
            return Err(MountError::NotBlockDevice { volume: bound.name.clone(), path: source.path.clone() });
        }
        self.track_local_dir(&pod_volume, &path, bound).await?;
        let setup = mount_local_dir(pod_volume, path, bound.mount_options()).await?;
        Ok(self.expand_local(bound, None, setup).await)
    }

    /// Makes a directory known to the eviction manager. Fails for a new pod that would go on filling the disk.
    async fn track_local_dir(
        &self,
        pod_volume: &VolumeSetupContext<'_>,
        path: &Path,
        bound: &BoundClaim,
    ) -> Result<()> {
        let Some(tracker) = &self.tracker else { return Ok(()) };
        let volume = TrackedVolume {
            name: bound.name.clone(),
            namespace: bound.claim.namespace().unwrap_or_default(),
            claim: bound.claim.name_any(),
            claimed_bytes: capacity_bytes(&bound.spec),
            path: path.to_owned(),
        };
        tracker.track(volume.clone()).await;

        let pod = pod_volume.pod;
        if pod_volume.is_new && !is_critical(pod) && writes_to_claim(pod, &volume.claim) {
            tracker.check_writable(&volume).await?;
            // The pod could fill the disk before the eviction manager's next round.
            tracker.fill_reserve().await;
        }
        Ok(())
    }

    /// Mounts a block device's filesystem, and formats the device first if it is blank. Each pod gets its own
    /// mount of the same filesystem.
    async fn mount_device(
        &self,
        pod_volume: VolumeSetupContext<'_>,
        device: &Path,
        fs_type: &str,
        bound: &BoundClaim,
    ) -> Result<VolumeSetupResult> {
        let target = pod_volume.dir(host::LOCAL_PLUGIN);
        let _guard = self.device_locks.lock(&device.to_owned()).await;
        if !filesystem::is_mounted(&target).await? && filesystem::disk_format(device).await?.is_none() {
            if pod_volume.read_only {
                return Err(Error::Failed(format!(
                    "cannot mount unformatted disk {} read-only",
                    device.display()
                )));
            }
            filesystem::format(device, fs_type).await?;
        }
        filesystem::mount(device.as_os_str(), &target, fs_type, bound.mount_options()).await?;
        if let Some(group) = pod_volume.group() {
            let target = target.clone();
            let dirs = pod_volume.dirs.clone();
            pod_volume.change_ownership(move || host::prepare_local_dir(&target, &dirs, Some(group))).await?;
        }
        Ok(pod_volume.setup_at(target).relabelled())
    }
}

/// Links a raw block volume into the pod's `volumeDevices` directory, where backup tools look for it.
async fn link_device(device: PathBuf, dirs: &PodDirs, bound: &BoundClaim) -> Result<()> {
    let plugin = if bound.spec.csi.is_some() { "csi" } else { host::LOCAL_PLUGIN };
    let link = dirs.root().join(format!("volumeDevices/kubernetes.io~{plugin}")).join(&bound.name);
    blocking(move || host::ensure_symlink(&device, &link)).await
}

/// Honours a `hostPath` PV's mount option `ro`, refuses other restrictions, and warns of the rest. They would need a
/// bind mount, which hides the mounts below the path.
async fn apply_host_path_options(
    pod_volume: VolumeSetupContext<'_>,
    path: PathBuf,
    bound: &BoundClaim,
) -> Result<VolumeSetupResult> {
    let is_new = pod_volume.is_new;
    let options = bound.mount_options().iter().flat_map(|list| list.split(','));
    let (access, ignored): (Vec<_>, Vec<_>) = options.partition(|option| matches!(*option, "ro" | "rw"));

    let restriction =
        ignored.iter().find(|option| matches!(**option, "noexec" | "nosuid" | "nodev" | "nosymfollow"));
    if is_new && let Some(option) = restriction {
        return Err(Error::Invalid(format!(
            "hostPath volume {:?} cannot enforce the mount option {option}: use a local volume",
            bound.name
        )));
    }

    // As with `mount`, the last of `ro` and `rw` wins.
    let requests_read_only = access.last() == Some(&"ro");
    let read_only = if requests_read_only { enforce_read_only(&pod_volume).await? } else { false };

    let mut setup = pod_volume.with_read_only(Some(read_only)).setup_at(path);
    if is_new && !ignored.is_empty() {
        let message = format!(
            "hostPath volume {:?} ignores the mount options {ignored:?}: use a local volume",
            bound.name
        );
        setup.events.push(VolumeEvent::warning("UnsupportedMountOption", message));
    }
    Ok(setup)
}

/// Marks a new pod's volume as read-only on disk, and returns whether the volume has that marker. A pod that
/// started with write access has none, and keeps that access.
async fn enforce_read_only(pod_volume: &VolumeSetupContext<'_>) -> Result<bool> {
    let is_new = pod_volume.is_new;
    let marker = pod_volume.dirs.root().join("read-only-volumes").join(pod_volume.name);
    blocking(move || {
        if is_new {
            create_kubelet_dir(&marker).map_err(io("create", &marker))?;
        }
        Ok(marker.exists())
    })
    .await
}

/// Sets up a `local` PersistentVolume that is a directory.
async fn mount_local_dir(
    pod_volume: VolumeSetupContext<'_>,
    path: PathBuf,
    options: &[String],
) -> Result<VolumeSetupResult> {
    let dirs = pod_volume.dirs.clone();
    let group = pod_volume.group();
    let source = path.clone();
    pod_volume.change_ownership(move || host::prepare_local_dir(&source, &dirs, group)).await?;

    // The volume's directory under the pod's shows backup tools and other pods that the volume is in use.
    let source = path.clone();
    let dir = pod_volume.dir(host::LOCAL_PLUGIN);
    if pod_volume.has_legacy_layout() {
        blocking(move || host::ensure_symlink(&source, &dir)).await?;
    } else if options.is_empty() {
        blocking(move || host::bind_local_dir(&source, &dir)).await?;
    }

    // Containers use the PV's directory itself, unless mount options require a mount in between.
    if options.is_empty() {
        return Ok(pod_volume.setup_at(path).relabelled());
    }

    // In the layout of earlier releases, the symlink takes the place of the mount point.
    let mount_point = if pod_volume.has_legacy_layout() {
        pod_volume.dirs.legacy_mounts().join(pod_volume.name)
    } else {
        pod_volume.dir(host::LOCAL_PLUGIN)
    };
    filesystem::mount(path.as_os_str(), &mount_point, "none", &with_option(options, "bind")).await?;
    Ok(pod_volume.setup_at(mount_point).relabelled())
}

/// Mounts an NFS export. As upstream, `fsGroup` is not applied.
async fn mount_nfs(
    pod_volume: VolumeSetupContext<'_>,
    source: &NFSVolumeSource,
    options: &[String],
) -> Result<VolumeSetupResult> {
    let NFSVolumeSource { server, path, .. } = source;
    let export = match server.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{server}]:{path}"),
        Err(_) => format!("{server}:{path}"),
    };
    let options = if pod_volume.read_only { with_option(options, "ro") } else { options.to_vec() };

    let target = pod_volume.dir("nfs");
    filesystem::mount(export.as_ref(), &target, "nfs", &options).await?;
    Ok(pod_volume.setup_at(target))
}
