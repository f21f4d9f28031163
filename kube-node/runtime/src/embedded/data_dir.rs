//! Prepares the runtime's data directory, which may hold a user's files or be a copy of another one.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_node_host::files::holds_only;
use kube_node_host::mount_table;
use kube_node_host::private::create_private_dir;
use kube_node_seam::{Error, Result};
use serde::Deserialize;

use super::record::{DataDirLayout, is_id};
use crate::image::file_names::{dir_entries, is_download, is_layer, is_record, is_scratch_dir};
use crate::shim::ShimClient;

/// A subdirectory that only root may access.
struct PrivateDir {
    name: &'static str,
    /// Recognizes the names that the runtime generates in it.
    is_own_entry: fn(&str) -> bool,
}

/// These directories are private because images contain setuid binaries and containers hold secrets.
const PRIVATE_DIRS: [PrivateDir; 5] = [
    PrivateDir { name: "sandboxes", is_own_entry: is_id },
    PrivateDir { name: "layers", is_own_entry: is_layer },
    PrivateDir { name: "tmp", is_own_entry: is_scratch_dir },
    PrivateDir { name: "downloads", is_own_entry: is_download },
    PrivateDir { name: "records", is_own_entry: is_record },
];
/// The other entries of a directory that only the runtime and its pod network use.
const OTHER_ENTRIES: [&str; 6] = ["images", "images.json", "run", "damaged", "network", "lost+found"];
/// The permission bits of the group and of other users.
const GROUP_AND_OTHERS: u32 = 0o077;

/// Creates the directories, and hides the runtime's files from other users without hiding anything else.
pub(super) fn create(layout: &DataDirLayout) -> Result<()> {
    let mut private = dirs_to_restrict(&layout.data)?;
    for dir in [layout.sandboxes(), layout.netns_dir()] {
        if !dir.exists() {
            private.push(dir);
        }
    }

    for dir in private {
        create_private_dir(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
    }
    Ok(())
}

/// Returns the directories whose mode must change. Fails if that would lock other users out of their files.
fn dirs_to_restrict(data: &Path) -> Result<Vec<PathBuf>> {
    if !is_open_to_others(data) {
        return Ok(Vec::new());
    }

    for PrivateDir { name, is_own_entry } in PRIVATE_DIRS {
        let dir = data.join(name);
        if is_open_to_others(&dir) && !holds_only(&dir, is_own_entry) {
            return Err(Error::Conflict(format!(
                "{} holds other files, and the runtime needs it for itself: choose another data directory",
                dir.display()
            )));
        }
    }

    // The data directory as a whole can be private only if nobody else has files in it.
    if holds_only(data, is_own_top_level_entry) {
        return Ok(vec![data.to_owned()]);
    }
    Ok(PRIVATE_DIRS.iter().map(|dir| data.join(dir.name)).collect())
}

fn is_own_top_level_entry(name: &str) -> bool {
    PRIVATE_DIRS.iter().any(|dir| dir.name == name) || OTHER_ENTRIES.contains(&name)
}

fn is_open_to_others(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|metadata| metadata.mode() & GROUP_AND_OTHERS != 0)
}

/// The part of a sandbox's `shim.json` that says where its shim was started.
#[derive(Deserialize)]
struct ShimOrigin {
    /// The sandbox's directory at that time.
    dir: PathBuf,
    /// The shim's cgroup, a child of the pod's.
    cgroup: PathBuf,
}

impl ShimOrigin {
    /// Returns `None` if the sandbox has no readable `shim.json`, as before its shim has started.
    fn read(sandbox: &Path) -> Option<Self> {
        let json = fs::read(sandbox.join("shim.json")).ok()?;
        serde_json::from_slice(&json).ok()
    }

    fn is_same_pod(&self, other: &Self) -> bool {
        self.cgroup.parent() == other.cgroup.parent()
    }
}

/// Fails if a pod that is recorded here runs from another data directory. The sockets in a copy are dead, so
/// the runtime would take the shims for crashed, kill their containers and release their addresses.
///
/// A directory that was moved passes, because no shim listens at its former path.
pub(super) async fn refuse_copy(layout: &DataDirLayout) -> Result<()> {
    let origins: Vec<ShimOrigin> =
        dir_entries(&layout.sandboxes()).iter().filter_map(|entry| ShimOrigin::read(&entry.path())).collect();

    for other in other_locations(layout, &origins) {
        if runs_any_pod(&other, &origins).await {
            return Err(Error::Conflict(format!(
                "{} is a copy of {}, whose pods are running: use that directory, or remove its pods first",
                layout.data.display(),
                other.parent().unwrap_or(&other).display()
            )));
        }
    }
    Ok(())
}

/// Returns whether a shim of one of these pods is listening in the directory `sandboxes`.
async fn runs_any_pod(sandboxes: &Path, pods: &[ShimOrigin]) -> bool {
    for entry in dir_entries(sandboxes) {
        let sandbox = entry.path();
        let Some(origin) = ShimOrigin::read(&sandbox) else { continue };
        let is_our_pod = pods.iter().any(|pod| pod.is_same_pod(&origin));
        if is_our_pod && ShimClient::new(&sandbox).is_listening().await {
            return true;
        }
    }
    false
}

/// Returns the other `sandboxes` directories in which these shims were started, or to which those have moved.
fn other_locations(layout: &DataDirLayout, origins: &[ShimOrigin]) -> BTreeSet<PathBuf> {
    let mut sandboxes: Vec<&Path> = origins.iter().map(|origin| origin.dir.as_path()).collect();

    // The mount of a pod's shared memory follows its directory through a rename.
    let mounts = mount_table::read().unwrap_or_default();
    let ids: BTreeSet<_> = origins.iter().map(|origin| origin.dir.file_name()).collect();
    for mount in &mounts {
        if let Some(sandbox) = mount.point.parent()
            && ids.contains(&sandbox.file_name())
        {
            sandboxes.push(sandbox);
        }
    }

    let own = inode(&layout.sandboxes());
    sandboxes
        .into_iter()
        .filter_map(Path::parent)
        .filter(|dir| inode(dir) != own)
        .map(Path::to_owned)
        .collect()
}

/// Returns whether a sandbox's directory is no longer at the path that its shim knows.
pub(super) fn has_moved(sandbox: &Path) -> bool {
    ShimOrigin::read(sandbox).is_some_and(|origin| inode(&origin.dir) != inode(sandbox))
}

/// Returns the new place of `file`, if it was moved together with a sandbox's directory.
pub(super) fn moved_file(sandbox: &Path, file: &Path) -> Option<PathBuf> {
    if file.exists() {
        return None;
    }

    // Any ancestor of the sandbox may be the directory that was renamed, so each is tried in turn.
    let origin = ShimOrigin::read(sandbox)?;
    for (old_dir, new_dir) in origin.dir.ancestors().zip(sandbox.ancestors()) {
        let Ok(relative) = file.strip_prefix(old_dir) else { continue };
        let moved = new_dir.join(relative);
        if moved.is_file() {
            return Some(moved);
        }
    }
    None
}

/// Returns the device and inode numbers, which identify a directory under any of its paths.
fn inode(dir: &Path) -> Option<(u64, u64)> {
    let metadata = fs::metadata(dir).ok()?;
    Some((metadata.dev(), metadata.ino()))
}
