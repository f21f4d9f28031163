//! Deletes the cluster's files from a data directory, which may also hold a user's.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;

use super::listing::{Listing, names};
use super::{DataDirRecord, layout};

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
        let mut removal = Self::through_links(root);
        let link_above = |path: &String| {
            let parents = path.match_indices('/').filter_map(|(end, _)| path.get(..end));
            parents.map(str::to_owned).find(|parent| root.join(parent).is_symlink())
        };

        removal.trees = removal.trees.into_iter().map(|path| link_above(&path).unwrap_or(path)).collect();
        removal.dirs.retain(|dir| link_above(dir).is_none());
        removal
    }

    /// Selects the cluster's files in these subdirectories. One that is a mount point or a symbolic link is emptied.
    pub fn below(root: &Path, dirs: &[&str]) -> Self {
        let mut removal = Self::through_links(root);
        let is_selected = |path: &String| dirs.iter().any(|dir| Path::new(path).starts_with(dir));

        removal.trees.retain(is_selected);
        removal.dirs.retain(is_selected);
        removal
    }

    fn through_links(root: &Path) -> Self {
        let record = DataDirRecord::read(root).unwrap_or_default();
        let Listing { generated, mut dirs, foreign } = Listing::read(root);

        // A link or a mount has replaced the directory that was created, and may lead to anything.
        let is_created = |path: &String| match path.split_once('/') {
            Some((dir, _)) => record.created.contains(dir) && is_plain_subdirectory(root, path),
            None => record.created.contains(path) && root.join(path).is_file(),
        };
        let own = generated.into_iter().chain(foreign.into_iter().filter(is_created));
        let trees = own.filter(|path| !record.preexisting.contains(path)).collect();

        dirs.retain(|dir| !record.preexisting.contains(dir));
        Self { root: root.to_owned(), trees, dirs }
    }

    /// Returns the files and trees that are deleted.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.trees.iter().map(|path| self.root.join(path))
    }

    /// Returns the top-level entries that are deleted or lose files.
    pub fn entries(&self) -> Vec<String> {
        let entries = BTreeSet::from_iter(self.trees.iter().filter_map(|path| path.split('/').next()));
        entries.into_iter().map(str::to_owned).collect()
    }

    /// Deletes the paths, and returns the top-level entries that stay. The files that identify the directory go
    /// last, so that an interrupted call can be repeated.
    pub fn run(&self) -> Result<Vec<String>, Failure> {
        let last = [&layout::IDENTIFYING_FILES[..], &[layout::LOCK_FILE, layout::RECORD_FILE]].concat();
        let remove = |path: &str| remove(&self.root.join(path));

        self.trees.iter().map(String::as_str).filter(|path| !last.contains(path)).try_for_each(remove)?;
        for dir in &self.dirs {
            let _unless_used = fs::remove_dir(self.root.join(dir));
        }
        last.into_iter().filter(|path| self.trees.contains(*path)).try_for_each(remove)?;

        Ok(names(&self.root))
    }
}

/// Whether no link and no other disk lies between `root` and the entry `path`.
fn is_plain_subdirectory(root: &Path, path: &str) -> bool {
    let device = root.metadata().ok().map(|dir| dir.dev());
    let mut parents = Path::new(path).ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty());
    parents.all(|parent| {
        root.join(parent).symlink_metadata().is_ok_and(|dir| dir.is_dir() && Some(dir.dev()) == device)
    })
}

fn remove(path: &Path) -> Result<(), Failure> {
    let Err(error) = remove_tree(path) else { return Ok(()) };
    let remedy = match error.kind() {
        ErrorKind::NotFound => return Ok(()),
        ErrorKind::PermissionDenied => {
            "; on a rootless node, delete it with `unshare --map-auto --map-root-user rm -rf`, and run this again"
        }
        _ => "",
    };
    Err(format!("{}: {error}{remedy}", path.display()).into())
}

fn remove_tree(path: &Path) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }
}
