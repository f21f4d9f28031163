//! Image layers as file systems: a container's root, and its image volumes.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

use kube_node_host::oci::Mount;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::chdir;

use super::mounts::{self, Options};
use super::resolve::Root;
use super::rootfs::Plan;
use crate::shim::protocol::Overlay;
use crate::shim::sys::Depth;

/// The folder of all layers as a container is to see them.
#[derive(Debug)]
pub(super) struct Layers(PathBuf);

impl Layers {
    /// In a user namespace that is an idmapped mount of it, so that no file is copied or changed for a pod.
    pub(super) fn open(plan: &Plan<'_>) -> io::Result<Self> {
        let Some(users) = plan.users else { return Ok(Self(plan.layers.to_owned())) };
        let (mapped, place) = (mounts::clone_tree(plan.layers, Depth::One)?, plan.bundle.join("layers"));
        users.map(&mapped)?;
        fs::create_dir_all(&place)?;
        mounts::attach(&mapped, Root::open(&place)?.fd())?;
        chown(&plan.overlay.upper, Some(users.ids.host_id), Some(users.ids.host_id))?;
        Ok(Self(place))
    }

    /// Mounts the container's root at `place`.
    pub(super) fn mount_root(
        &self,
        Overlay { lower, upper, work }: &Overlay,
        place: &Path,
    ) -> io::Result<()> {
        self.mount(
            &format!("lowerdir={},upperdir={},workdir={}", lower.join(":"), upper.display(), work.display()),
            place,
        )
    }

    /// What a mount of an image mounts, attached nowhere.
    pub(super) fn image(&self, volume: &Mount, options: &Options, bundle: &Path) -> io::Result<OwnedFd> {
        let (empty, place) = (bundle.join("empty"), bundle.join("image"));
        fs::create_dir_all(&empty)?;
        fs::create_dir_all(&place)?;
        // Without an upper folder overlayfs wants two lower ones.
        self.mount(&format!("lowerdir={}:{}", options.value("lowerdir"), empty.display()), &place)?;
        let part = Root::open(&place)?
            .find(&volume.source)?
            .ok_or_else(|| io::Error::other("the image has no such path"))?;
        let tree = mounts::clone_at(part.as_fd(), Depth::One)?;
        unmount(&place, UnmountFlags::DETACH)?;
        Ok(tree)
    }

    /// Layers are named relative to their folder because the kernel takes one page of options only.
    fn mount(&self, options: &str, place: &Path) -> io::Result<()> {
        chdir(&self.0)?;
        mount("overlay", place, "overlay", MountFlags::empty(), CString::new(options)?.as_c_str())?;
        Ok(chdir("/")?)
    }
}
