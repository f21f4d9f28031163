//! Reads the manifest files in the static pod directory. All reads block.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use kube_shared_base::bounded;

use super::error::ReadError;

/// The maximum size of a manifest in bytes.
const MAX_MANIFEST_BYTES: u64 = 1 << 20;

/// Suffixes of backup and temporary files left by editors, package managers and users, which are ignored.
const IGNORED_SUFFIXES: [&str; 9] = ["~", "#", ".bak", ".old", ".orig", ".save", ".swp", ".tmp", ".disabled"];

/// The content of each manifest by path, or the error from reading it.
pub(super) type ManifestContents = BTreeMap<PathBuf, Result<String, ReadError>>;

/// Reads the manifests in the directory `path`, or the single file `path`.
pub(super) fn read(path: &Path) -> io::Result<ManifestContents> {
    if path.is_file() {
        return Ok(ManifestContents::from([(path.to_owned(), read_text(path))]));
    }

    let mut texts = ManifestContents::new();
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        if is_ignored(&path.file_name().unwrap_or_default().to_string_lossy()) {
            continue;
        }

        // Read only regular files, following symlinks. Reading a FIFO would block forever. A dangling symlink
        // counts as unreadable, since its target may be on a disk that is not mounted.
        if path.is_file() || (path.is_symlink() && !path.exists()) {
            let text = read_text(&path);
            texts.insert(path, text);
        }
    }
    Ok(texts)
}

/// Returns whether a file's name says that it is meant as a manifest. Files with other names are read too.
pub(super) fn has_manifest_extension(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    matches!(extension, Some("yaml" | "yml" | "json" | "manifest"))
}

/// Returns whether a file name is that of a hidden or backup file.
fn is_ignored(name: &str) -> bool {
    name.starts_with(['.', '#']) || IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

fn read_text(path: &Path) -> Result<String, ReadError> {
    let bytes = bounded::read(path, MAX_MANIFEST_BYTES)?;
    let text = kube_shared_base::text::decode(bytes)?;
    Ok(text.replace("\r\n", "\n"))
}
