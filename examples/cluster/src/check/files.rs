//! Finds and reads manifest files.

use std::collections::BTreeSet;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};

use kube_shared_base::bounded;

/// The path that stands for standard input.
pub(crate) const STDIN: &str = "-";
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Returns the YAML and JSON files below a directory, except hidden ones. Any other path is returned itself.
pub(crate) fn find(path: &Path) -> Result<BTreeSet<PathBuf>> {
    if path == Path::new(STDIN) || !path.is_dir() {
        return Ok([path.to_owned()].into());
    }

    let files = manifest_files(path)?;
    if files.is_empty() { Err(Error::other("no manifests found")) } else { Ok(files) }
}

/// Reads a file, or standard input, of at most `limit` bytes.
pub(crate) fn contents(path: &Path, limit: u64) -> Result<Vec<u8>> {
    if path == Path::new(STDIN) {
        return bounded::read_to_end(std::io::stdin(), limit);
    }
    bounded::read(path, limit)
}

/// Puts a path before the text of an error, and keeps its kind.
pub(super) fn with_path(path: &Path, error: &Error) -> Error {
    Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn manifest_files(dir: &Path) -> Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in dir.read_dir()? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }

        // `file_type` does not follow a link to a directory, which may form a loop.
        if entry.file_type()?.is_dir() {
            files.extend(manifest_files(&path)?);
        } else if has_manifest_extension(&path) {
            // A pipe that is found in a directory has no writer, so reading it would hang.
            bounded::ensure_regular(&path).map_err(|error| with_path(&path, &error))?;
            files.insert(path);
        }
    }
    Ok(files)
}

fn has_manifest_extension(path: &Path) -> bool {
    let Some(extension) = path.extension() else { return false };
    EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known))
}
