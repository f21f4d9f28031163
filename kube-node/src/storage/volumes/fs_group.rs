//! Applies a pod's `fsGroup` to its volumes.

use std::{ffi::OsStr, io, os::fd::AsFd, path::Path, pin::pin, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::safe_dir::{DirEntryNames, FileModeAndOwner, SafeDir, has_file_type};
use kube_node_host::sys::mode;
use rustix::{
    fs::{FileType, fstat},
    io::Errno,
};

use crate::{Error, Result, pod::security::pod_security_context};

/// The mode bits that `fsGroup` adds to files.
const FILE_MODE_BITS: u32 = 0o660;
/// The mode bits that `fsGroup` adds to directories, including setgid so that new files inherit the group.
const DIR_MODE_BITS: u32 = 0o2770;
/// The maximum directory depth, because the kubelet holds one file descriptor per level.
const MAX_DEPTH: usize = 512;
const FIRST_WARNING_DELAY: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A pod's `fsGroup` and its `fsGroupChangePolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FsGroup {
    pub(super) id: u32,
    /// Set for `fsGroupChangePolicy: OnRootMismatch`, which skips a volume whose root already has the right
    /// group and mode.
    pub(super) on_root_mismatch: bool,
}

impl FsGroup {
    pub(super) fn from_pod(pod: &Pod) -> Option<Self> {
        let context = pod_security_context(pod);
        let on_root_mismatch = context.fs_group_change_policy.as_deref() == Some("OnRootMismatch");
        Some(Self { id: u32::try_from(context.fs_group?).ok()?, on_root_mismatch })
    }

    /// Recursively applies the group to a volume, skipping nested mounts. As upstream, files that cannot be
    /// changed are left as they are.
    pub(super) fn apply(self, volume: &Path) -> Result<()> {
        let result = SafeDir::open(volume).and_then(|root| self.walk(root));
        result.map_err(Error::io(format!("chown {} to group {}", volume.display(), self.id)))
    }

    fn walk(self, root: SafeDir) -> io::Result<()> {
        if self.on_root_mismatch && self.root_matches(&root)? {
            return Ok(());
        }
        let names = root.entry_names()?;
        let mut stack: Vec<(SafeDir, DirEntryNames)> = vec![(root, names)];
        while let Some((dir, names)) = stack.last_mut() {
            let Some(name) = names.next() else {
                // Change a directory after its contents, so that an interrupted walk leaves the root
                // unchanged and is repeated.
                self.apply_to_file(&dir, DIR_MODE_BITS);
                stack.pop();
                continue;
            };
            if let Some(subdir) = self.visit(dir, &name?)? {
                if stack.len() == MAX_DEPTH {
                    return Err(io::Error::other(format!(
                        "directories are nested more than {MAX_DEPTH} deep"
                    )));
                }
                let names = subdir.entry_names()?;
                stack.push((subdir, names));
            }
        }
        Ok(())
    }

    /// Opens a directory entry if it is a subdirectory to descend into. Any other entry gets the `fsGroup`
    /// applied immediately.
    fn visit(self, parent: &SafeDir, name: &OsStr) -> io::Result<Option<SafeDir>> {
        match parent.open_dir(Path::new(name)) {
            Ok(dir) => return Ok(Some(dir)),
            Err(error) if is_mount_or_gone(&error) => return Ok(None),
            Err(error) if is_not_dir(&error) => {}
            Err(error) => return Err(error),
        }
        match parent.open_path(Path::new(name)) {
            Ok(found) => self.apply_to_file(found, FILE_MODE_BITS),
            Err(error) if is_mount_or_gone(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Applies the group and mode bits to one file. A symlink only gets the group, and its target is not touched.
    fn apply_to_file(self, fd: impl AsFd, mode_bits: u32) {
        if let Err(error) = self.try_apply_to_file(fd, mode_bits) {
            tracing::warn!(group = self.id, %error, "failed to apply fsGroup to a file, skipping it");
        }
    }

    fn try_apply_to_file(self, fd: impl AsFd, mode_bits: u32) -> io::Result<()> {
        let stat = fstat(&fd)?;
        let old_mode = mode(stat.st_mode) & 0o7777;
        let access = FileModeAndOwner { mode: old_mode | mode_bits, owner: None, group: Some(self.id) };

        if has_file_type(&stat, FileType::Symlink) {
            return access.apply_ownership(&fd);
        }
        if stat.st_gid == self.id && old_mode == access.mode {
            return Ok(());
        }
        access.apply(&fd)
    }

    fn root_matches(self, root: &SafeDir) -> io::Result<bool> {
        let stat = fstat(root)?;
        Ok(stat.st_gid == self.id && mode(stat.st_mode) & DIR_MODE_BITS == DIR_MODE_BITS)
    }
}

/// Waits for a change of a volume's ownership, and calls `warn` periodically once it is slow.
pub(super) async fn warn_while_slow<T>(
    volume: &str,
    change: impl Future<Output = T>,
    warn: impl Fn(String),
) -> T {
    let mut change = pin!(change);
    let mut delay = FIRST_WARNING_DELAY;
    loop {
        if let Ok(result) = tokio::time::timeout(delay, &mut change).await {
            return result;
        }

        let advice = "fsGroupChangePolicy: OnRootMismatch skips this on later mounts";
        warn(format!("Still applying fsGroup to the files of volume {volume:?}; {advice}"));
        delay = WARNING_INTERVAL;
    }
}

fn is_mount_or_gone(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::XDEV | Errno::NOENT))
}

fn is_not_dir(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOTDIR | Errno::LOOP))
}
