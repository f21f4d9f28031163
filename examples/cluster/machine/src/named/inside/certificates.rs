//! The additional mounts that make a node trust the CAs of its host and of its user.

use std::path::{Path, PathBuf};

use crate::host::directory::readable_entries;
use crate::named::{Mount, mounts};

const TRUSTED_DIR: &str = "/etc/ssl/certs";
const STORES: [&str; 3] = [TRUSTED_DIR, "/etc/pki/tls/certs", "/etc/pki/ca-trust/extracted/pem"];
const MAX_SYMLINKS: usize = 40;

/// Returns the files that the links in the host's stores lead to, if they leave the `visible` mounts.
pub(super) fn link_targets(visible: &[Mount]) -> Vec<Mount> {
    let mut targets = Vec::new();
    for store in STORES {
        for entry in readable_entries(Path::new(store)) {
            if let Some(node) = first_hidden_path(entry.path(), visible)
                && let Ok(host) = node.canonicalize()
            {
                targets.push(Mount { host, node, read_only: true });
            }
        }
    }

    targets.sort_by(|a, b| a.node.cmp(&b.node));
    targets.dedup();
    targets
}

/// Returns the mounts that add a user's private CAs to the store, as `update-ca-certificates` would.
pub(super) fn trusted(mount: &Mount) -> Vec<Mount> {
    if !mount.node.starts_with(mounts::LOCAL_CAS) {
        return Vec::new();
    }

    if mount.host.is_dir() {
        let files = readable_entries(&mount.host).map(|entry| entry.path());
        files.filter_map(|file| mount_in_store(&file, &file)).collect()
    } else {
        mount_in_store(&mount.host, &mount.node).into_iter().collect()
    }
}

/// Follows symbolic links from `path`, and returns the first path that none of the `visible` mounts covers.
fn first_hidden_path(mut path: PathBuf, visible: &[Mount]) -> Option<PathBuf> {
    for _ in 0..MAX_SYMLINKS {
        if !visible.iter().any(|mount| path.starts_with(&mount.node)) {
            return Some(path);
        }
        let target = path.read_link().ok()?;
        path = path.parent()?.join(target);
    }
    None
}

/// Returns a mount of the host's `file` in the store, named after `name`, if it is a regular file.
fn mount_in_store(file: &Path, name: &Path) -> Option<Mount> {
    let node = Path::new(TRUSTED_DIR).join(format!("mounted-{}", name.file_name()?.display()));
    let host = file.canonicalize().ok().filter(|host| host.is_file())?;
    Some(Mount { host, node, read_only: true })
}
