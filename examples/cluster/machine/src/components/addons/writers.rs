//! Finds manifest files that are still being written. A generator may pause for any time between two
//! documents, so an unchanged size and modification time do not show that it has finished.

use std::collections::BTreeMap;
use std::path::Path;

use super::directory::ManifestListing;
use crate::host::directory::readable_entries;

/// Returns a listed file that a process has open for writing, as far as `/proc` shows. Blocks the thread.
pub(super) fn find_open_file(dir: &Path, listing: &ManifestListing) -> Option<String> {
    // The links in `/proc` name canonical paths.
    let mut names_by_path = BTreeMap::new();
    for name in listing.files.keys() {
        if let Ok(path) = dir.join(name).canonicalize() {
            names_by_path.insert(path, name);
        }
    }

    // Errors are skipped, because a process may have exited, or may belong to another user.
    for process in readable_entries(Path::new("/proc")) {
        for descriptor in readable_entries(&process.path().join("fd")) {
            // The link is not followed, since its target may be on a hung disk. Its own mode is the access mode.
            if let Ok(target) = descriptor.path().read_link()
                && let Some(&name) = names_by_path.get(&target)
                && let Ok(link) = descriptor.metadata()
                && !link.permissions().readonly()
            {
                return Some(name.clone());
            }
        }
    }
    None
}
