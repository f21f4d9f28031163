//! Deletes the cluster's files from a data directory, which may also hold a user's.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_node_host::mount_table;
use kube_node_host::safe_dir::SafeDir;

use super::listing::{Listing, names};
use super::{DataDirRecord, layout, prepared_ca};

/// The paths to delete: those that the record lists as created, and those that have the cluster's format.
#[derive(Debug)]
pub struct Removal {
    root: PathBuf,
    /// The files and trees to delete, relative to `root`.
    trees: BTreeSet<String>,
    /// The directories to delete if they are empty afterwards, children first.
    dirs: Vec<String>,
}

impl Removal {
    /// Selects all of the cluster's files. A symbolic link to them is selected instead of its target.
    pub fn all(root: &Path) -> Self {
        let mut removal = Self::through_links(root).without_provided();
        removal.trees =
            removal.trees.into_iter().map(|path| link_above(root, &path).unwrap_or(path)).collect();
        removal.dirs.retain(|dir| link_above(root, dir).is_none());
        removal
    }

    /// Selects the cluster's files in these subdirectories. One that is a mount point or a symbolic link is emptied.
    pub fn below(root: &Path, dirs: &[&str]) -> Self {
        Self::below_with_provided(root, dirs).without_provided()
    }

    /// Like [`below`](Self::below), but also selects a CA or a store that the user has provided. For a caller that
    /// copies the files first.
    pub fn below_with_provided(root: &Path, dirs: &[&str]) -> Self {
        let mut removal = Self::through_links(root);
        let is_selected = |path: &String| dirs.iter().any(|dir| Path::new(path).starts_with(dir));

        removal.trees.retain(is_selected);
        removal.dirs.retain(is_selected);
        removal
    }

    /// Selects the files that the cluster has generated or created, including those behind symbolic links.
    fn through_links(root: &Path) -> Self {
        // Without a record, no file counts as created, and only the layout decides.
        let record = DataDirRecord::read(root).unwrap_or_default();
        let Listing { generated, mut dirs, foreign } = Listing::read(root);
        let mounts = mount_points_below(root);

        let mut trees: BTreeSet<String> = generated.into_iter().collect();
        for path in foreign {
            if is_created(root, &path, &record, mounts.as_deref()) {
                trees.insert(path);
            }
        }

        dirs.retain(|dir| !record.preexisting.contains(dir));
        Self { root: root.to_owned(), trees, dirs }
    }

    /// Drops the user's files that predate the first start, also where they have been set aside since, and those
    /// that only share a name with the cluster's.
    fn without_provided(mut self) -> Self {
        let record = DataDirRecord::read(&self.root).unwrap_or_default();

        self.trees.retain(|path| !is_provided(&self.root, path, &record));
        self.trees.retain(|path| !layout::has_foreign_content(&self.root, path));
        self
    }

    /// Deselects the files and trees for which `is_kept` holds.
    #[must_use]
    pub fn except(mut self, is_kept: impl Fn(&Path) -> bool) -> Self {
        self.trees.retain(|path| !is_kept(&self.root.join(path)));
        self
    }

    /// Returns the files and trees that are deleted.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.trees.iter().map(|path| self.root.join(path))
    }

    /// Returns the top-level entries that are deleted or lose files.
    pub fn entries(&self) -> Vec<String> {
        let entries: BTreeSet<&str> = self.trees.iter().filter_map(|path| path.split('/').next()).collect();
        entries.into_iter().map(str::to_owned).collect()
    }

    /// Deletes the paths, and returns the top-level entries that stay. The files that identify the directory go
    /// last, so that an interrupted call can be repeated.
    pub fn run(&self) -> Result<Vec<String>, Failure> {
        let last = [&layout::IDENTIFYING_FILES[..], &[layout::LOCK_FILE, layout::RECORD_FILE]].concat();

        for path in &self.trees {
            if !last.contains(&path.as_str()) {
                remove(&self.root.join(path))?;
            }
        }
        for dir in &self.dirs {
            // This fails for a directory that still holds a user's files, which must stay.
            let _ = fs::remove_dir(self.root.join(dir));
        }
        for path in last {
            if self.trees.contains(path) {
                remove(&self.root.join(path))?;
            }
        }

        Ok(names(&self.root))
    }
}

/// Whether the record shows that the cluster has created an entry that the layout does not know.
fn is_created(root: &Path, path: &str, record: &DataDirRecord, mounts: Option<&[PathBuf]>) -> bool {
    let Some((dir, _)) = path.split_once('/') else {
        return record.created.contains(path) && root.join(path).is_file();
    };
    if !record.created.contains(dir) {
        return false;
    }

    // A link or a mount that has replaced the created directory may lead to anything. If the mounts are
    // unknown, that cannot be ruled out.
    let Some(mounts) = mounts else { return false };
    link_above(root, path).is_none() && !overlaps_mount(Path::new(path), mounts)
}

/// Whether the user has provided an entry before the first start. A prepared CA is the cluster's own.
fn is_provided(root: &Path, path: &str, record: &DataDirRecord) -> bool {
    let is_preexisting =
        record.preexisting.contains(path) || record.preexisting.contains(layout::original_path(path));
    is_preexisting && !prepared_ca::includes(&root.join(path))
}

/// Returns the outermost parent of `path` that is a symbolic link, relative to `root`.
fn link_above(root: &Path, path: &str) -> Option<String> {
    let mut parents = path.match_indices('/').filter_map(|(end, _)| path.get(..end));
    parents.find(|parent| root.join(parent).is_symlink()).map(str::to_owned)
}

/// Returns the mount points below `root`, relative to it, or `None` if they are unknown.
fn mount_points_below(root: &Path) -> Option<Vec<PathBuf>> {
    let root = root.canonicalize().ok()?;
    let mounts = mount_table::read().ok()?;

    let points = mounts.iter().map(|mount| &mount.point).filter(|point| **point != root);
    Some(points.filter_map(|point| point.strip_prefix(&root).ok()).map(Path::to_owned).collect())
}

/// Whether the entry `path` is on one of `mounts`, or contains one.
fn overlaps_mount(path: &Path, mounts: &[PathBuf]) -> bool {
    mounts.iter().any(|point| point.starts_with(path) || path.starts_with(point))
}

fn remove(path: &Path) -> Result<(), Failure> {
    let Err(error) = SafeDir::remove_path(path) else { return Ok(()) };
    let remedy = match error.kind() {
        ErrorKind::ResourceBusy => "; unmount what is mounted there, and run this again",
        ErrorKind::PermissionDenied => {
            "; on a rootless node, install newuidmap, or delete it as root, and run this again"
        }
        _ => "",
    };
    Err(format!("{}: {error}{remedy}", path.display()).into())
}
