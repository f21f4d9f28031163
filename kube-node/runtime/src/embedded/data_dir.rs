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
use crate::image::file_names::{is_download, is_layer, is_record, is_scratch_dir};
use crate::shim::ShimClient;

/// A subdirectory, and a test for the names that the runtime generates in it.
type ManagedDir = (&'static str, fn(&str) -> bool);

/// These directories are private because images contain setuid binaries and containers hold secrets.
const PRIVATE_DIRS: [ManagedDir; 5] = [
    ("sandboxes", is_id),
    ("layers", is_layer),
    ("tmp", is_scratch_dir),
    ("downloads", is_download),
    ("records", is_record),
];
/// The other entries of a directory that only the runtime and its pod network use.
const OTHER_ENTRIES: [&str; 6] = ["images", "images.json", "run", "damaged", "network", "lost+found"];

/// Creates the directories, and hides the runtime's files from other users without hiding anything else.
pub(super) fn create(layout: &DataDirLayout) -> Result<()> {
    let mut private = dirs_to_restrict(&layout.data)?;
    private.extend([layout.sandboxes(), layout.netns_dir()].into_iter().filter(|dir| !dir.exists()));

    for dir in private {
        create_private_dir(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
    }
    Ok(())
}

fn dirs_to_restrict(data: &Path) -> Result<Vec<PathBuf>> {
    if !is_open_to_others(data) {
        return Ok(Vec::new());
    }

    for (name, is_own) in PRIVATE_DIRS {
        let dir = data.join(name);
        if is_open_to_others(&dir) && !holds_only(&dir, is_own) {
            return Err(Error::Conflict(format!(
                "{} holds other files, and the runtime needs it for itself: choose another data directory",
                dir.display()
            )));
        }
    }

    let names = PRIVATE_DIRS.map(|(name, _)| name);
    match holds_only(data, |name| names.contains(&name) || OTHER_ENTRIES.contains(&name)) {
        true => Ok(vec![data.to_owned()]),
        false => Ok(names.map(|name| data.join(name)).into()),
    }
}

fn is_open_to_others(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|meta| meta.mode() & 0o077 != 0)
}

/// The part of a sandbox's `shim.json` that says where its shim was started.
#[derive(Deserialize)]
struct ShimOrigin {
    dir: PathBuf,
    /// The shim's cgroup, a child of the pod's.
    cgroup: PathBuf,
}

/// Fails if a pod that is recorded here runs from another data directory. The sockets in a copy are dead, so
/// the runtime would take the shims for crashed, kill their containers and release their addresses.
///
/// A directory that was moved passes, because no shim listens at its former path.
pub(super) async fn refuse_copy(layout: &DataDirLayout) -> Result<()> {
    let origins = Vec::from_iter(shim_origins(&layout.sandboxes()).map(|(_, origin)| origin));
    let pod_cgroups = BTreeSet::from_iter(origins.iter().map(|origin| origin.cgroup.parent()));

    for other in other_locations(layout, &origins) {
        for (sandbox, origin) in shim_origins(&other) {
            if pod_cgroups.contains(&origin.cgroup.parent()) && ShimClient::new(&sandbox).is_listening().await
            {
                return Err(Error::Conflict(format!(
                    "{} is a copy of {}, whose pods are running: use that directory, or remove its pods first",
                    layout.data.display(),
                    other.parent().unwrap_or(&other).display()
                )));
            }
        }
    }
    Ok(())
}

/// Returns whether a sandbox's directory is no longer at the path that its shim knows.
pub(super) fn has_moved(sandbox: &Path) -> bool {
    shim_origin(sandbox).is_some_and(|origin| inode(&origin.dir) != inode(sandbox))
}

/// Returns the new place of `file`, if it was moved together with a sandbox's directory.
pub(super) fn moved_file(sandbox: &Path, file: &Path) -> Option<PathBuf> {
    if file.exists() {
        return None;
    }

    let origin = shim_origin(sandbox)?;
    let renames = origin.dir.ancestors().zip(sandbox.ancestors());
    renames
        .filter_map(|(from, to)| Some(to.join(file.strip_prefix(from).ok()?)))
        .find(|moved| moved.is_file())
}

/// Returns the other `sandboxes` directories in which these shims were started.
fn other_locations(layout: &DataDirLayout, origins: &[ShimOrigin]) -> BTreeSet<PathBuf> {
    // The mount of a pod's shared memory follows its directory through a rename.
    let mounts = mount_table::read().unwrap_or_default();
    let ids = BTreeSet::from_iter(origins.iter().map(|origin| origin.dir.file_name()));
    let mounted = mounts.iter().filter_map(|mount| mount.point.parent());
    let mounted = mounted.filter(|sandbox| ids.contains(&sandbox.file_name()));
    let sandboxes = origins.iter().map(|origin| origin.dir.as_path()).chain(mounted);

    let own = inode(&layout.sandboxes());
    sandboxes.filter_map(Path::parent).filter(|dir| inode(dir) != own).map(Path::to_owned).collect()
}

fn shim_origins(sandboxes: &Path) -> impl Iterator<Item = (PathBuf, ShimOrigin)> + use<> {
    let entries = fs::read_dir(sandboxes).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.path(), shim_origin(&entry.path())?)))
}

fn shim_origin(sandbox: &Path) -> Option<ShimOrigin> {
    serde_json::from_slice(&fs::read(sandbox.join("shim.json")).ok()?).ok()
}

fn inode(dir: &Path) -> Option<(u64, u64)> {
    fs::metadata(dir).ok().map(|meta| (meta.dev(), meta.ino()))
}
