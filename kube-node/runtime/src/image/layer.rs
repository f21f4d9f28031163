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

use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use self::entry::TarEntryWriter;
pub(super) use self::owners::restore_owners;
use self::pipe::ChunkWriter;
pub(super) use self::stream::is_zstd;
use self::stream::{ArchiveDigest, HashingReader, MAX_LAYER_BYTES, decompress};
use self::tree::LayerTree;
pub(crate) use self::tree::clean;
use super::disk_space::DiskSpaceGuard;
use super::memory_limits::MemoryLimits;

/// The buffer size for reading, piping and writing layer data, in bytes.
const CHUNK_BYTES: usize = 256 << 10;
/// The maximum length of an error message that may quote an archive.
const MAX_MESSAGE_CHARS: usize = 500;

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

impl ExtractedLayer {
    /// Gives the implicit directories in `target` the metadata they have in the lower layers (lowest first),
    /// so that a missing archive entry does not change what a container sees.
    pub(super) fn inherit_from_lower(&self, target: &Path, lower_dirs: &[PathBuf]) -> io::Result<()> {
        // No directory is added here, so the tree needs no memory for their paths.
        let tree = LayerTree::open(target, 0)?;
        for path in &self.implicit_dirs {
            if let Some(dir) = tree.open_dir_if_exists(path)? {
                lower::inherit(&dir, path, target, lower_dirs)?;
            }
        }
        Ok(())
    }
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
    std::thread::scope(|scope| {
        let decoder = std::thread::Builder::new()
            .name("uncompress".to_owned())
            .spawn_scoped(scope, move || decode_into(source, sink, limits, cancel))?;
        let written = write_entries(archive, target, limits);
        let decoded = decoder.join().map_err(|_| io::Error::other("uncompressing panicked"))?;

        // When one thread fails, the other sees a closed pipe, so only the first failure is reported.
        let ArchiveDigest { diff_id, bytes } = match decoded {
            Ok(digest) => digest,
            // The writer has stopped reading, so its error is the cause.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                return Err(written.err().unwrap_or(error));
            }
            Err(error) => return Err(error),
        };
        Ok(ExtractedLayer { diff_id, bytes, implicit_dirs: written? })
    })
}

/// Decompresses `source` into the pipe, and hashes the uncompressed archive.
fn decode_into(
    source: impl Read,
    sink: ChunkWriter,
    limits: MemoryLimits,
    cancel: &CancellationToken,
) -> io::Result<ArchiveDigest> {
    let source = BufReader::with_capacity(CHUNK_BYTES, source);
    let mut plain = HashingReader::new(decompress(source, limits.zstd_window_log)?);
    sink.fill_from(&mut plain, cancel)?;
    plain.finish()
}

/// Writes the entries of an uncompressed archive, and returns the implicit directories.
fn write_entries(source: impl Read, target: &Path, limits: MemoryLimits) -> io::Result<Vec<PathBuf>> {
    let disk = DiskSpaceGuard::new(File::open(target)?.into());
    let mut writer = TarEntryWriter::new(LayerTree::open(target, limits.dir_path_bytes)?, disk);

    headers::for_each_entry(source, MAX_LAYER_BYTES, |entry, pax_header| {
        let path = clean(sparse::name(pax_header).unwrap_or(&entry.path()?));
        writer
            .write(entry, &path, pax_header)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    })
    .map_err(sanitize)?;
    writer.finish()
}

/// Reads all entries of an archive, and returns whether one has any of these paths.
pub(super) fn contains_any(source: impl Read, paths: &[&str]) -> io::Result<bool> {
    let source = BufReader::with_capacity(CHUNK_BYTES, source);
    let plain = decompress(source, MemoryLimits::default().zstd_window_log)?;

    // The scan goes on after a match, so that a truncated archive is an error.
    let mut is_found = false;
    headers::for_each_entry(plain, MAX_LAYER_BYTES, |entry, _| {
        let path = clean(&entry.path()?);
        if path.to_str().is_some_and(|path| paths.contains(&path)) {
            is_found = true;
        }
        Ok(())
    })
    .map_err(sanitize)?;
    Ok(is_found)
}

/// Strips control characters from an error's message and truncates it, because it may quote untrusted archive
/// data and reach a terminal.
fn sanitize(error: io::Error) -> io::Error {
    let message: String = error
        .to_string()
        .chars()
        .filter(|character| !character.is_control() && *character != char::REPLACEMENT_CHARACTER)
        .take(MAX_MESSAGE_CHARS)
        .collect();
    io::Error::new(error.kind(), message)
}

/// Returns the xattr of an opaque directory. A user namespace cannot write `trusted.` xattrs.
fn opaque_attribute() -> &'static CStr {
    if kube_node_host::user_namespace::is_nested() {
        c"user.overlay.opaque"
    } else {
        c"trusted.overlay.opaque"
    }
}

/// Returns the SHA-256 digest of `content`, as `sha256:…`.
pub(super) fn digest_of(content: &[u8]) -> String {
    format_digest(&Sha256::digest(content))
}

/// Formats a SHA-256 hash as `sha256:…`.
pub(super) fn format_digest(hash: &[u8]) -> String {
    format!("sha256:{}", hex::encode(hash))
}

#[cfg(test)]
mod tests;
