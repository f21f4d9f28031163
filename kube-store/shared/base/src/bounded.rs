//! Reads files and streams up to a limit, so that `/dev/zero`, an endless pipe or a huge file is an error.
//!
//! Each function fails with [`ErrorKind::FileTooLarge`] and a message that names the limit. The caller names the file.

use std::fs::File;
use std::io::{Error, ErrorKind, Read, Result};
use std::path::Path;

/// The limit for a configuration file, key or certificate that has none of its own, in bytes.
pub const MAX_CONFIG_BYTES: u64 = 64 << 20;

/// Reads a file of at most `limit` bytes. It may be a pipe, as in `--config <(render)`, and then waits for the writer.
///
/// # Errors
/// Fails if the file cannot be read or is too large.
pub fn read(path: impl AsRef<Path>, limit: u64) -> Result<Vec<u8>> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    if size > limit {
        return Err(too_large(limit));
    }

    // The size is only a hint: it is zero for a pipe or a device, and a file may grow.
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(size).unwrap_or(usize::MAX))?;
    Reader::new(file, limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Like [`read`], for a file that was found rather than named by the user, where a pipe would never get a writer.
///
/// # Errors
/// Fails if [`ensure_regular`] or [`read`] fails.
pub fn read_regular(path: impl AsRef<Path>, limit: u64) -> Result<Vec<u8>> {
    ensure_regular(path.as_ref())?;
    read(path, limit)
}

/// Reads a stream of at most `limit` bytes to its end.
///
/// # Errors
/// Fails if the stream fails or is too long.
pub fn read_to_end(source: impl Read, limit: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Reader::new(source, limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Checks that `path` is a regular file or a symlink to one, without opening it.
///
/// # Errors
/// Returns [`ErrorKind::InvalidInput`] for any other type of file.
pub fn ensure_regular(path: &Path) -> Result<()> {
    if !path.metadata()?.is_file() {
        return Err(Error::new(ErrorKind::InvalidInput, "not a regular file"));
    }
    Ok(())
}

/// A reader that fails beyond its limit, where [`Read::take`] would end the stream as if it were complete.
#[derive(Debug)]
pub struct Reader<R> {
    source: R,
    limit: u64,
    position: u64,
}

impl<R> Reader<R> {
    /// Lets `source` yield at most `limit` bytes.
    pub fn new(source: R, limit: u64) -> Self {
        Self { source, limit, position: 0 }
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        // One more byte shows whether the stream ends at the limit.
        let allowed = self.limit.saturating_sub(self.position).max(1);
        let count = self.source.by_ref().take(allowed).read(buffer)?;
        self.position += count as u64;
        if self.position > self.limit {
            return Err(too_large(self.limit));
        }
        Ok(count)
    }
}

fn too_large(limit: u64) -> Error {
    let size = if limit >= 1 << 20 { format!("{} MiB", limit >> 20) } else { format!("{limit} bytes") };
    Error::new(ErrorKind::FileTooLarge, format!("larger than the limit of {size}"))
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn bounded_stream_may_end_exactly_at_the_limit() {
        assert_eq!(read_to_end(&b"abc"[..], 3).unwrap(), b"abc");
        assert_eq!(read_to_end(&b""[..], 0).unwrap(), b"");
        assert_eq!(read_to_end(&b"abcd"[..], 3).unwrap_err().to_string(), "larger than the limit of 3 bytes");
    }

    #[test]
    fn bounded_read_refuses_endless_and_sparse_files() {
        let sparse = tempfile::NamedTempFile::new().unwrap();
        sparse.as_file().set_len(100 << 30).unwrap();

        assert_eq!(read(&sparse, 99 << 30).unwrap_err().kind(), ErrorKind::FileTooLarge);
        assert_eq!(read("/dev/zero", 1 << 20).unwrap_err().to_string(), "larger than the limit of 1 MiB");
        assert_eq!(read("/dev/null", 1).unwrap(), b"");
        assert_eq!(read_regular("/dev/null", 1).unwrap_err().to_string(), "not a regular file");
    }
}
