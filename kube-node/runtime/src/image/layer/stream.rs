//! Readers that detect a layer's compression, decompress it, hash it and limit its size.

use std::io::{self, BufRead, Read};

use flate2::bufread::MultiGzDecoder;
use ring::digest::{Context, SHA256};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use super::format_digest;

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
            Box::new(MultiZstdDecoder::new(source))
        }
        _ => Box::new(source),
    })
}

/// Decodes all frames of a Zstandard stream in sequence (RFC 8878, section 3), whereas the `ruzstd` reader
/// stops after the first.
///
/// Frames that declare a window larger than 128 MiB are rejected, which matches the default limit of `zstd`.
struct MultiZstdDecoder<R> {
    source: R,
    frame: FrameDecoder,
}

impl<R: BufRead> MultiZstdDecoder<R> {
    fn new(source: R) -> Self {
        Self { source, frame: FrameDecoder::new() }
    }

    /// Advances to the next data frame, and returns `false` at the end of the stream.
    fn next_frame(&mut self) -> io::Result<bool> {
        while !self.source.fill_buf()?.is_empty() {
            match self.frame.reset(&mut self.source) {
                Ok(()) => return Ok(true),
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                    length,
                    ..
                })) => {
                    let skipped = io::copy(&mut (&mut self.source).take(length.into()), &mut io::sink())?;
                    if skipped < length.into() {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                Err(error) => return Err(invalid(error)),
            }
        }
        Ok(false)
    }
}

impl<R: BufRead> Read for MultiZstdDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let n = self.frame.read(buffer)?;
            if n > 0 || buffer.is_empty() {
                return Ok(n);
            }
            if !self.frame.is_finished() {
                let one = BlockDecodingStrategy::UptoBlocks(1);
                self.frame.decode_blocks(&mut self.source, one).map_err(invalid)?;
            } else if !self.next_frame()? {
                return Ok(0);
            }
        }
    }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
