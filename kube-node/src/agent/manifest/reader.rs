//! Reads the manifest files in the static pod directory.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use kube_shared_base::bounded;

/// The maximum size of a manifest in bytes.
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// The content of each manifest by path, or the error from reading it.
pub(super) type ManifestContents = BTreeMap<PathBuf, Result<String, String>>;

/// Suffixes of backup and temporary files left by editors, package managers and users, which are ignored.
const IGNORED_SUFFIXES: [&str; 9] = ["~", "#", ".bak", ".old", ".orig", ".save", ".swp", ".tmp", ".disabled"];

/// Reads the manifests in the directory `path`, or the single file `path`.
pub(super) fn read(path: &Path) -> io::Result<ManifestContents> {
    if path.is_file() {
        return Ok([(path.to_owned(), read_text(path))].into());
    }
    let mut texts = ManifestContents::new();
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // Read only regular files, following symlinks. Reading a FIFO would block forever. A dangling symlink
        // counts as unreadable, since its target may be on a disk that is not mounted.
        let is_dangling = || path.is_symlink() && !path.exists();
        if is_manifest(&name) && (path.is_file() || is_dangling()) {
            let text = read_text(&path);
            texts.insert(path, text);
        }
    }
    Ok(texts)
}

/// Returns whether a file name is that of a manifest, as opposed to a hidden or backup file.
pub(super) fn is_manifest(name: &str) -> bool {
    !name.starts_with(['.', '#']) && !IGNORED_SUFFIXES.iter().any(|end| name.ends_with(end))
}

pub(super) fn has_manifest_extension(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| ["yaml", "yml", "json", "manifest"].iter().any(|known| extension == *known))
}

fn read_text(path: &Path) -> Result<String, String> {
    let bytes = bounded::read(path, MAX_MANIFEST_BYTES).map_err(|error| error.to_string())?;
    let text = kube_shared_base::text::decode(bytes).map_err(|error| error.to_string())?;
    Ok(text.replace("\r\n", "\n"))
}
