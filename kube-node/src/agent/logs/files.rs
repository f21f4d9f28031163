//! Manages the files of one container log, such as `0.log`, `0.log.20260101-000000` and
//! `0.log.20251231-235500.gz`. All functions do blocking I/O.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter},
    path::{Path, PathBuf},
};

use flate2::{Compression, write::GzEncoder};
use jiff::Timestamp;
use kube_node_host::files::sync_parent;

use crate::{Error, Result};

const GZIP_SUFFIX: &str = ".gz";
/// The suffix of a log that is still being compressed.
const TMP_SUFFIX: &str = ".tmp";

/// Returns the path of a rotated log, using upstream's timestamp suffix.
pub(super) fn rotated_path(path: &Path, now: Timestamp) -> PathBuf {
    with_suffix(path, &format!(".{}", now.strftime("%Y%m%d-%H%M%S")))
}

/// Renames a log file. Fails instead of overwriting an existing log.
pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    if to.exists() || with_suffix(to, GZIP_SUFFIX).exists() {
        return Err(Error::Conflict(format!("{} exists already", to.display())));
    }
    fs::rename(from, to).map_err(io_error("rename", from))
}

/// Keeps the newest `keep` rotated logs, compresses them, and removes the rest and any above `max_bytes`.
pub(super) fn prune_and_compress(path: &Path, keep: usize, max_bytes: u64) -> Result<()> {
    // An interrupted rotation leaves a partly compressed log, or the original beside the compressed one.
    let mut logs = list_rotated_logs(path)?;
    for unfinished in logs.extract_if(.., |log| ends_with(log, TMP_SUFFIX)) {
        remove(&unfinished)?;
    }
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
    let prefix = format!("{}.", path.file_name().unwrap_or_default().to_string_lossy());

    // An entry that cannot be read is left for the next rotation.
    let mut logs = Vec::new();
    for entry in fs::read_dir(dir).map_err(io_error("read", dir))?.flatten() {
        let name = entry.file_name();
        if name.to_string_lossy().strip_prefix(&prefix).is_some_and(is_rotation_suffix) {
            logs.push(entry.path());
        }
    }
    Ok(logs)
}

/// Returns whether a file name suffix is that of a rotated log. Files with other suffixes are left alone.
fn is_rotation_suffix(suffix: &str) -> bool {
    let timestamp = suffix.trim_suffix(TMP_SUFFIX).trim_suffix(GZIP_SUFFIX);
    let Some((date, time)) = timestamp.split_once('-') else { return false };
    is_number(date, "YYYYMMDD".len()) && is_number(time, "hhmmss".len())
}

fn is_number(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Replaces a log by its compressed form.
fn compress(path: &Path) -> Result<()> {
    write_compressed(path).map_err(io_error("compress", path))?;
    remove(path)
}

fn write_compressed(path: &Path) -> io::Result<()> {
    // The file gets its final name only when it is complete, so that an interruption can be recognized.
    let target = with_suffix(path, GZIP_SUFFIX);
    let tmp_path = with_suffix(&target, TMP_SUFFIX);

    let mut reader = BufReader::new(File::open(path)?);
    let mut encoder = GzEncoder::new(BufWriter::new(File::create(&tmp_path)?), Compression::default());
    io::copy(&mut reader, &mut encoder)?;
    let written = encoder.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;

    // Flush to disk before the original log is removed.
    written.sync_all()?;
    fs::rename(&tmp_path, &target)?;
    sync_parent(&target)
}

fn remove(path: &Path) -> Result<()> {
    fs::remove_file(path).map_err(io_error("remove", path))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

fn ends_with(path: &Path, suffix: &str) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(suffix.as_bytes())
}

fn io_error(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    Error::io(format!("{action} {}", path.display()))
}
