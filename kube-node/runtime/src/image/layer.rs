//! Extracts an image layer into a directory in overlayfs format.
//!
//! A layer is untrusted input. The kernel resolves its paths with the directory as their root (`openat2`,
//! `RESOLVE_IN_ROOT`), so neither `..` nor a symlink can escape. Whiteouts are converted to overlayfs format:
//! a 0:0 character device hides a name, and the `trusted.overlay.opaque` xattr hides a directory's lower
//! contents.
//!
//! Overlayfs takes a directory's mode, owner and timestamps from the topmost layer that contains it. A layer
//! must contain the parent directories of its files even if its archive has no entries for them; these
//! implicit directories inherit their metadata from the lower layers. That is a separate step
//! ([`ExtractedLayer::inherit_from_lower`]), so that a layer can be extracted before its lower layers exist.

mod entry;
mod fields;
mod headers;
mod lower;
mod owners;
mod pipe;
mod sparse;
mod stream;
mod tree;
mod xattrs;

use std::ffi::CStr;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;

use self::entry::TarEntryWriter;
pub(super) use self::owners::restore_owners;
pub(super) use self::stream::is_zstd;
use self::stream::{HashingReader, MAX_LAYER_BYTES, decompress};
use self::tree::LayerTree;
use super::disk_space::DiskSpaceGuard;
use super::memory_limits::MemoryLimits;

/// The buffer size for reading, piping and writing layer data, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// Returns the xattr of an opaque directory. A user namespace cannot write `trusted.` xattrs.
fn opaque_attribute() -> &'static CStr {
    if kube_node_host::user_namespace::is_nested() {
        c"user.overlay.opaque"
    } else {
        c"trusted.overlay.opaque"
    }
}

pub(super) fn format_digest(hash: &[u8]) -> String {
    format!("sha256:{}", hex::encode(hash))
}

/// The result of extracting a layer.
#[derive(Debug)]
pub(super) struct ExtractedLayer {
    /// The diff ID: the digest of the uncompressed archive.
    pub(super) diff_id: String,
    /// The size of the uncompressed archive.
    pub(super) bytes: u64,
    /// The parent directories that were created without an archive entry, children first.
    implicit_dirs: Vec<PathBuf>,
}

/// Extracts a plain, gzip or Zstandard layer into the existing empty directory `target`. A second thread
/// decompresses and hashes while the calling thread writes files.
pub(super) fn extract(
    source: impl Read + Send,
    target: &Path,
    limits: MemoryLimits,
    cancel: &CancellationToken,
) -> io::Result<ExtractedLayer> {
    let (sink, archive) = pipe::pipe(limits.chunks_in_flight);
    let decode = move || {
        let source = BufReader::with_capacity(CHUNK_BYTES, source);
        let mut plain = HashingReader::new(decompress(source, limits.zstd_window_log)?);
        sink.fill_from(&mut plain, cancel)?;
        plain.finish()
    };
    std::thread::scope(|scope| {
        let decoding =
            std::thread::Builder::new().name("uncompress".to_owned()).spawn_scoped(scope, decode)?;
        let written = write_entries(archive, target, limits);
        match (decoding.join().map_err(|_| io::Error::other("uncompressing panicked"))?, written) {
            (Ok((diff_id, bytes)), Ok(implicit_dirs)) => Ok(ExtractedLayer { diff_id, bytes, implicit_dirs }),
            // When the decompressing or the writing thread fails, the other sees a closed pipe. Report the
            // root cause instead.
            (Err(error), _) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            (_, Err(error)) | (Err(error), _) => Err(error),
        }
    })
}

/// Reads all entries of an archive, and returns whether one has any of these paths.
pub(super) fn contains_any(source: impl Read, paths: &[&str]) -> io::Result<bool> {
    let source = BufReader::with_capacity(CHUNK_BYTES, source);
    let plain = decompress(source, MemoryLimits::default().zstd_window_log)?;
    let mut is_found = false;

    let read = headers::for_each_entry(plain, MAX_LAYER_BYTES, |entry, _| {
        is_found |= tree::clean(&entry.path()?).to_str().is_some_and(|path| paths.contains(&path));
        Ok(())
    });
    read.map(|()| is_found)
        .map_err(|error| io::Error::new(error.kind(), sanitize_message(&error.to_string())))
}

fn write_entries(source: impl Read, target: &Path, limits: MemoryLimits) -> io::Result<Vec<PathBuf>> {
    let disk = DiskSpaceGuard::new(File::open(target)?.into());
    let mut writer = TarEntryWriter::new(LayerTree::open(target, limits.dir_path_bytes)?, disk);
    let written = headers::for_each_entry(source, MAX_LAYER_BYTES, |entry, pax_header| {
        let path = tree::clean(sparse::name(pax_header).unwrap_or(&entry.path()?));
        let written = writer.write(entry, &path, pax_header);
        written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    });
    written.map_err(|error| io::Error::new(error.kind(), sanitize_message(&error.to_string())))?;
    writer.finish()
}

/// Strips control characters from an error message and truncates it, because it may quote untrusted archive
/// data and reach a terminal.
fn sanitize_message(text: &str) -> String {
    text.chars()
        .filter(|letter| !letter.is_control() && *letter != char::REPLACEMENT_CHARACTER)
        .take(500)
        .collect()
}

impl ExtractedLayer {
    /// Gives the implicit directories in `target` the metadata they have in the lower layers (lowest first),
    /// so that a missing archive entry does not change what a container sees.
    pub(super) fn inherit_from_lower(&self, target: &Path, lower_dirs: &[PathBuf]) -> io::Result<()> {
        let tree = LayerTree::open(target, 0)?;
        for path in &self.implicit_dirs {
            if let Some(dir) = tree.open_dir_if_exists(path)? {
                lower::inherit(&dir, path, target, lower_dirs)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
