//! Readers that detect a layer's compression, decompress it, hash it and limit its size.

use std::io::{self, BufRead, Read};

use flate2::bufread::MultiGzDecoder;
use ring::digest::{Context, SHA256};

use super::format_digest;
use super::headers::too_large;

/// The maximum uncompressed size of a layer, in bytes.
pub(super) const MAX_LAYER_BYTES: u64 = 64 << 30;

/// A reader that hashes and counts the bytes it reads.
pub(super) struct HashingReader<R> {
    inner: R,
    /// On CPUs without SHA instructions, `ring` is faster than `sha2`.
    hasher: Context,
    bytes: u64,
}

impl<R: Read> HashingReader<R> {
    pub(super) fn new(inner: R) -> Self {
        Self { inner, hasher: Context::new(&SHA256), bytes: 0 }
    }

    /// Reads to EOF, so that the digest covers the whole archive.
    pub(super) fn finish(mut self) -> io::Result<ArchiveDigest> {
        io::copy(&mut self, &mut io::sink())?;
        let diff_id = format_digest(self.hasher.finish().as_ref());
        Ok(ArchiveDigest { diff_id, bytes: self.bytes })
    }
}

/// The digest and the size of an uncompressed archive.
pub(super) struct ArchiveDigest {
    /// The digest, as `sha256:…`.
    pub(super) diff_id: String,
    pub(super) bytes: u64,
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.hasher.update(buffer.get(..n).unwrap_or_default());
        self.bytes += n as u64;
        if self.bytes > MAX_LAYER_BYTES {
            return Err(too_large(MAX_LAYER_BYTES));
        }
        Ok(n)
    }
}

/// Wraps an archive in a decompressor chosen by its magic bytes, because media types can be wrong and image
/// archives have none.
pub(super) fn decompress<'a>(
    mut source: impl BufRead + 'a,
    window_log: u32,
) -> io::Result<Box<dyn Read + 'a>> {
    const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

    let start = source.fill_buf()?;
    if start.starts_with(&GZIP_MAGIC) {
        return Ok(Box::new(MultiGzDecoder::new(source)));
    }
    if is_zstd(start) {
        let mut decoder = zstd::Decoder::with_buffer(source)?;
        decoder.window_log_max(window_log)?;
        return Ok(Box::new(ZstdReader { decoder, window_log }));
    }
    Ok(Box::new(source))
}

/// Returns whether an archive starts with a Zstandard frame, or a skippable frame such as those holding a chunk index.
pub(in crate::image) fn is_zstd(start: &[u8]) -> bool {
    matches!(start, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

/// Adds the limit to the decoder's error for a window that is too large.
struct ZstdReader<R> {
    decoder: R,
    window_log: u32,
}

impl<R: Read> Read for ZstdReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.decoder.read(buffer) {
            // The `zstd` crate reports its errors only as text.
            Err(error) if error.to_string().contains("too much memory") => {
                let limit = (1_u64 << self.window_log) >> 20;
                Err(io::Error::other(format!(
                    "the Zstandard window exceeds this machine's limit of {limit} MiB"
                )))
            }
            read => read,
        }
    }
}
