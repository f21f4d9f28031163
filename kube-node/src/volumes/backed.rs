//! Volumes whose data is not the pod's own: PersistentVolumes of every source, NFS exports, and inline CSI volumes.

use std::{
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::{LocalVolumeSource, NFSVolumeSource, Pod, Volume};

use super::claim::{Bound, bound, claim_name};
use super::filesystem::{self, with};
use super::manager::{Made, VolumeManager, Writer};
use super::{PodDirs, blocking, host, ownership::Group};
use crate::{Error, Result};

/// A pod's use of a volume.
pub(super) struct Use<'a> {
    pub(super) pod: &'a Pod,
    /// The volume's name in the pod.
    pub(super) name: &'a str,
    pub(super) dirs: &'a PodDirs,
    pub(super) read_only: bool,
    /// The pod's `fsGroup`, as long as no container has been started: what one has changed since is its own.
    group: Option<Group>,
}

impl Use<'_> {
    /// The group that the files are given to.
    pub(super) fn group(&self) -> Option<Group> {
        self.group.filter(|_| !self.read_only)
    }

    pub(super) fn made(&self, path: PathBuf) -> Made {
        Made::at(path, if self.read_only { Writer::Nobody } else { Writer::Containers })
    }

    /// Read-only also if the volume's source says so.
    pub(super) fn limited(self, read_only: Option<bool>) -> Self {
        Self { read_only: self.read_only || read_only == Some(true), ..self }
    }
}

impl VolumeManager {
    pub(super) async fn backed(&self, pod: &Pod, volume: &Volume, dirs: &PodDirs) -> Result<Made> {
        let started = dirs.containers();
        let is_new = blocking(move || Ok(!started.exists())).await?;
        let using =
            Use { pod, name: &volume.name, dirs, read_only: false, group: Group::of(pod).filter(|_| is_new) };
        match (claim_name(pod, volume), &volume.csi, &volume.nfs) {
            (Some((claim, read_only)), ..) => {
                let bound = bound(&self.client, pod, &claim, volume.ephemeral.is_some()).await?;
                bound.check_mode(pod, &volume.name)?;
                self.reserve_exclusive(pod, &bound, dirs).await?;
                let made = self.persistent(using.limited(Some(read_only)), &bound).await?;
                Ok(Made { is_block: bound.is_block(), ..made })
            }
            (_, Some(source), _) => self.inline(using.limited(source.read_only), source).await,
            (_, _, Some(source)) => nfs(using.limited(source.read_only), source, &[]).await,
            _ => Err(Error::Unsupported("this kind of volume")),
        }
    }

    async fn persistent(&self, using: Use<'_>, bound: &Bound) -> Result<Made> {
        let spec = &bound.spec;
        if let Some(source) = &spec.csi {
            return self.csi(using.limited(source.read_only), source, Some(bound)).await;
        }
        match (&spec.local, spec.host_path.clone(), &spec.nfs) {
            (Some(source), ..) => self.local(using, source, bound).await,
            _ if bound.is_block() => {
                Err(Error::Unsupported("volumeMode Block of this kind of persistent volume"))
            }
            (_, Some(source), _) => Ok(using.made(blocking(move || host::host_path(&source)).await?)),
            (_, _, Some(source)) => nfs(using.limited(source.read_only), source, bound.mount_options()).await,
            _ => Err(Error::Unsupported("this kind of persistent volume")),
        }
    }

    /// A directory of the node, or one of its block devices.
    async fn local(&self, using: Use<'_>, source: &LocalVolumeSource, bound: &Bound) -> Result<Made> {
        let path = PathBuf::from(&source.path);
        let is_device =
            tokio::fs::metadata(&path).await.is_ok_and(|found| found.file_type().is_block_device());
        match (is_device, bound.is_block()) {
            (true, true) => return Ok(using.made(path)),
            (false, true) => {
                return Err(Error::Failed(format!("path {:?} is not a block device", source.path)));
            }
            (true, false) => {
                return self.device(using, &path, source.fs_type.as_deref().unwrap_or_default(), bound).await;
            }
            (false, false) => {}
        }
        let (dirs, name, group) = (using.dirs.clone(), using.name.to_owned(), using.group());
        let path = blocking(move || host::local(&path, &name, &dirs, group)).await?;
        if bound.mount_options().is_empty() {
            return Ok(using.made(path));
        }
        let target = using.dirs.root().join("volume-mounts").join(using.name);
        filesystem::mount(path.as_os_str(), &target, "none", &with(bound.mount_options(), "bind", true))
            .await?;
        Ok(using.made(target))
    }

    /// Mounts a device's file system, which is created if the device is blank. Each pod has its own mount, and the kernel shares the rest.
    async fn device(&self, using: Use<'_>, device: &Path, kind: &str, bound: &Bound) -> Result<Made> {
        let target = using.dirs.volume(host::LOCAL, using.name);
        let _alone = self.devices.lock(&device.to_owned()).await;
        if !filesystem::is_mounted(&target).await? && filesystem::content(device).await?.is_none() {
            if using.read_only {
                return Err(Error::Failed(format!(
                    "cannot mount unformatted disk {} read-only",
                    device.display()
                )));
            }
            filesystem::format(device, kind).await?;
        }
        filesystem::mount(device.as_os_str(), &target, kind, bound.mount_options()).await?;
        if let Some(group) = using.group() {
            let target = target.clone();
            blocking(move || group.give(&target)).await?;
        }
        Ok(using.made(target))
    }
}

/// As upstream, `fsGroup` does not apply to an export.
async fn nfs(using: Use<'_>, source: &NFSVolumeSource, options: &[String]) -> Result<Made> {
    let NFSVolumeSource { server, path, .. } = source;
    let export = match server.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{server}]:{path}"),
        Err(_) => format!("{server}:{path}"),
    };
    let target = using.dirs.volume("nfs", using.name);
    filesystem::mount(export.as_ref(), &target, "nfs", &with(options, "ro", using.read_only)).await?;
    Ok(using.made(target))
}
