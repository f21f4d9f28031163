//! Mounts image layers with overlayfs, for a container's rootfs and its image volumes.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{chown, symlink};
use std::path::{Path, PathBuf};

use kube_node_host::oci::Mount;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::process::chdir;

use super::mounts::{self, MountOptions};
use super::resolve::RootDir;
use super::rootfs::RootfsConfig;
use crate::image::SharedLayers;
use crate::shim::protocol::Overlay;
use crate::shim::sys::MountRecursion;
use crate::shim::users::UserNamespace;

/// The smallest page size, at which the kernel truncates mount options.
const MAX_OPTIONS_BYTES: usize = 4096;

/// The layers directory, with file ownership as the container should see it.
#[derive(Debug)]
pub(super) struct LayersDir(PathBuf);

impl LayersDir {
    /// Opens the layers directory. For a pod with a user namespace this is an idmapped mount, so that no
    /// files are copied or chowned.
    pub(super) fn open(plan: &RootfsConfig<'_>) -> io::Result<Self> {
        let Some(users) = plan.users else { return Ok(Self(plan.layers.to_owned())) };

        let mount_point = plan.bundle.join("layers");
        bind_idmapped(users, plan.layers, &mount_point)?;
        if let Ok(shared) = plan.layers.with_file_name(SharedLayers::DIR_NAME).canonicalize() {
            bind_idmapped(users, &shared, &plan.bundle.join(SharedLayers::DIR_NAME))?;
        }

        // The writable layer is not idmapped, so it must belong to the pod's root user.
        chown(&plan.overlay.upper, Some(users.ids.host_id), Some(users.ids.host_id))?;
        Ok(Self(mount_point))
    }

    /// Mounts the container's rootfs at `mount_point`.
    pub(super) fn mount_root(&self, overlay: &Overlay, mount_point: &Path) -> io::Result<()> {
        let lower = overlay.lower.join(":");
        let writable = format!(",upperdir={},workdir={}", escape(&overlay.upper), escape(&overlay.work));
        self.mount(&lower, &writable, mount_point)
    }

    /// Returns a detached mount for an image volume.
    pub(super) fn image_volume(
        &self,
        volume: &Mount,
        options: &MountOptions,
        bundle: &Path,
    ) -> io::Result<OwnedFd> {
        let empty = bundle.join("empty");
        let mount_point = bundle.join("image");
        fs::create_dir_all(&empty)?;
        fs::create_dir_all(&mount_point)?;
        // Without an `upperdir`, overlayfs requires at least two lower directories.
        self.mount(&format!("{}:{}", options.value("lowerdir"), empty.display()), "", &mount_point)?;
        let sub_path = RootDir::open(&mount_point)?
            .find(&volume.source)?
            .ok_or_else(|| io::Error::other("the image has no such path"))?;
        let tree = mounts::clone_at(sub_path.as_fd(), MountRecursion::Single)?;
        unmount(&mount_point, UnmountFlags::DETACH)?;
        Ok(tree)
    }

    /// Mounts an overlay of the colon-separated layers in `lower`. Mount options must fit in one page, so layers
    /// are named relative to the layers directory, or by numbered symlinks if they are too many for that.
    fn mount(&self, lower: &str, other_options: &str, mount_point: &Path) -> io::Result<()> {
        // A user namespace cannot write `trusted.` xattrs.
        let xattrs = if kube_node_host::user_namespace::is_nested() { ",userxattr" } else { "" };
        let other_options = format!("{other_options}{xattrs}");
        let options = format!("lowerdir={}{other_options}", escape(lower.as_ref()));
        if options.len() < MAX_OPTIONS_BYTES {
            return mount_overlay(&self.0, options, mount_point);
        }
        let links = mount_point.with_extension("layers");
        let mut numbers = Vec::new();
        fs::create_dir(&links)?;
        for (number, layer) in lower.split(':').enumerate() {
            symlink(self.0.join(layer), links.join(number.to_string()))?;
            numbers.push(number.to_string());
        }
        mount_overlay(&links, format!("lowerdir={}{other_options}", numbers.join(":")), mount_point)?;
        fs::remove_dir_all(links)
    }
}

/// Bind-mounts `source` with the ID mapping of the pod's user namespace.
fn bind_idmapped(users: &UserNamespace, source: &Path, mount_point: &Path) -> io::Result<()> {
    let mapped = mounts::clone_tree(source, MountRecursion::Single)?;
    users.idmap_mount(&mapped)?;
    fs::create_dir_all(mount_point)?;
    mounts::attach(&mapped, RootDir::open(mount_point)?.fd())
}

/// Escapes the backslashes in a path for overlayfs. Commas and colons do not occur in the data directory's path.
fn escape(path: &Path) -> String {
    path.to_string_lossy().replace('\\', r"\\")
}

/// Mounts an overlay whose options have paths relative to `dir`.
fn mount_overlay(dir: &Path, options: String, mount_point: &Path) -> io::Result<()> {
    chdir(dir)?;
    mount("overlay", mount_point, "overlay", MountFlags::empty(), CString::new(options)?.as_c_str())?;
    Ok(chdir("/")?)
}
