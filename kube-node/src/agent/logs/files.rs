//! Manages the files of one container log, such as `0.log`, `0.log.20260101-000000` and
//! `0.log.20251231-235500.gz`. All functions do blocking I/O.

use std::{
    fs::File,
    io::{BufReader, BufWriter},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use jiff::Timestamp;
use kube_node_host::files::sync_parent;

use crate::{Error, Result};

const GZIP_SUFFIX: &str = ".gz";
/// The suffix of a log that is still being compressed.
const TMP_SUFFIX: &str = ".tmp";

fn io(action: &str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    Error::io(format!("{action} {}", path.display()))
}

/// Returns the path of a rotated log, using upstream's timestamp suffix.
pub(super) fn rotated_path(path: &Path, now: Timestamp) -> PathBuf {
    with_suffix(path, &format!(".{}", now.strftime("%Y%m%d-%H%M%S")))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Renames a log file. Fails instead of overwriting an existing log.
pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    if to.exists() || with_suffix(to, GZIP_SUFFIX).exists() {
        return Err(Error::Conflict(format!("{} exists already", to.display())));
    }
    std::fs::rename(from, to).map_err(io("rename", from))
}

/// Keeps the newest `keep` rotated logs, compresses them, and removes the rest and any above `max_bytes`.
pub(super) fn prune_and_compress(path: &Path, keep: usize, max_bytes: u64) -> Result<()> {
    let mut logs = list_rotated_logs(path)?;
    for unfinished in logs.extract_if(.., |log| ends_with(log, TMP_SUFFIX)) {
        remove(&unfinished)?;
    }
    // Remove the uncompressed copy of a log that an interrupted rotation already compressed.
    let all = logs.clone();
    for duplicate in logs.extract_if(.., |log| all.contains(&with_suffix(log, GZIP_SUFFIX))) {
        remove(&duplicate)?;
    }
    // Compressing a flood would take the kubelet's CPU, and delay the rotation of all other logs.
    for flood in logs.extract_if(.., |log| log.metadata().is_ok_and(|file| file.len() > max_bytes)) {
        remove(&flood)?;
    }
    // The timestamp suffix makes the names sort chronologically.
    logs.sort();
    let keep_from = logs.len().saturating_sub(keep);
    for old in logs.drain(..keep_from) {
        remove(&old)?;
    }
    for log in logs.iter().filter(|log| !ends_with(log, GZIP_SUFFIX)) {
        // A full disk must not stop the rotation, which is what frees space.
        if let Err(error) = compress(log) {
            tracing::warn!(%error, "failed to compress a rotated log, keeping it as it is");
        }
    }
    Ok(())
}

/// Lists the rotated logs of `path` in no particular order, including partially compressed files.
fn list_rotated_logs(path: &Path) -> Result<Vec<PathBuf>> {
    let dir = path.parent().unwrap_or(path);
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let entries = std::fs::read_dir(dir).map_err(io("read", dir))?;
    let is_rotated = |entry: &std::fs::DirEntry| {
        let file = entry.file_name().to_string_lossy().into_owned();
        file.strip_prefix(&name).and_then(|rest| rest.strip_prefix('.')).is_some_and(is_rotation_suffix)
    };
    Ok(entries.flatten().filter(is_rotated).map(|entry| entry.path()).collect())
}

/// Returns whether a file name suffix is that of a rotated log. Files with other suffixes are left alone.
fn is_rotation_suffix(suffix: &str) -> bool {
    let time = suffix.trim_suffix(TMP_SUFFIX);
    let time = time.trim_suffix(GZIP_SUFFIX);
    let digit = |(at, byte): (usize, u8)| if at == 8 { byte == b'-' } else { byte.is_ascii_digit() };
    time.len() == 15 && time.bytes().enumerate().all(digit)
}

fn ends_with(path: &Path, suffix: &str) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(suffix.as_bytes())
}

fn remove(path: &Path) -> Result<()> {
    std::fs::remove_file(path).map_err(io("remove", path))
}

fn compress(path: &Path) -> Result<()> {
    let target = with_suffix(path, GZIP_SUFFIX);
    let tmp_path = with_suffix(path, &format!("{GZIP_SUFFIX}{TMP_SUFFIX}"));
    let work = || {
        let mut from = BufReader::new(File::open(path)?);
        let mut to = GzEncoder::new(BufWriter::new(File::create(&tmp_path)?), Compression::default());
        std::io::copy(&mut from, &mut to)?;
        let written = to.finish()?.into_inner().map_err(std::io::IntoInnerError::into_error)?;
        // Flush to disk before the original log is removed.
        written.sync_all()?;
        std::fs::rename(&tmp_path, &target)?;
        sync_parent(&target)
    };
    work().map_err(io("compress", path))?;
    remove(path)
}
