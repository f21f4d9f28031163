//! Finds manifest files that are still being written. A generator may pause for any time between two
//! documents, so an unchanged size and modification time do not show that it has finished.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::path::Path;

use super::directory::ManifestListing;

/// Returns a listed file that a process has open for writing, as far as `/proc` shows. Blocks the thread.
pub(super) fn find_open_file(dir: &Path, listing: &ManifestListing) -> Option<String> {
    let resolved = listing.files.keys().filter_map(|name| Some((dir.join(name).canonicalize().ok()?, name)));
    let names = BTreeMap::from_iter(resolved);

    let mut descriptors = entries(Path::new("/proc")).flat_map(|process| entries(&process.path().join("fd")));
    descriptors.find_map(|descriptor| {
        // The link is not followed, since its target may be on a hung disk. Its own mode is the access mode.
        let name = *names.get(&descriptor.path().read_link().ok()?)?;
        let is_read_only = descriptor.metadata().ok()?.permissions().readonly();
        (!is_read_only).then(|| name.clone())
    })
}

fn entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}
