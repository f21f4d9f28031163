//! Readers that detect a layer's compression, decompress it, hash it and limit its size.

use std::io::{self, BufRead, Read};

use flate2::bufread::MultiGzDecoder;
use ring::digest::{Context, SHA256};

use super::format_digest;

/// The maximum uncompressed size of a layer, in bytes.
pub(super) const MAX_LAYER_BYTES: u64 = 64 << 30;
/// The base 2 logarithm of the largest window that a Zstandard frame may declare: 128 MiB, as for `zstd -d`.
const MAX_ZSTD_WINDOW_LOG: u32 = 27;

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

    /// Reads to EOF and returns the digest (`sha256:…`) and the byte count.
    pub(super) fn finish(mut self) -> io::Result<(String, u64)> {
        io::copy(&mut self, &mut io::sink())?;
        Ok((format_digest(self.hasher.finish().as_ref()), self.bytes))
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.inner.read(buffer)?;
        self.hasher.update(buffer.get(..n).unwrap_or_default());
        self.bytes += n as u64;
        if self.bytes > MAX_LAYER_BYTES {
            return Err(io::Error::other("the layer is too large"));
        }
        Ok(n)
    }
}

/// Wraps an archive in a decompressor chosen by its magic bytes, because media types can be wrong and image
/// archives have none.
pub(super) fn decompress<'a>(mut source: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match source.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(source)),
        // A Zstandard frame, or a skippable frame such as those holding a chunk index.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            let mut decoder = zstd::Decoder::with_buffer(source)?;
            decoder.window_log_max(MAX_ZSTD_WINDOW_LOG)?;
            Box::new(decoder)
        }
        _ => Box::new(source),
    })
}
