//! The SHA-256 at the end of a snapshot. It uses `ring`, whose assembly is faster than `sha2` on a CPU without SHA
//! instructions.

use std::fs::File;
use std::io::{self, Read, Seek, Write};

use ring::digest::{Context, Digest, SHA256, SHA256_OUTPUT_LEN};

use crate::{Error, Result};

/// The smallest bbolt page size. The database's length is a multiple of it, so any remaining bytes of a
/// snapshot file are the checksum.
const MIN_PAGE_SIZE: u64 = 512;

/// Appends the file's SHA-256 to it and syncs it.
pub(super) fn append(mut file: File) -> io::Result<()> {
    file.rewind()?;
    let sum = hash(&file)?.finish();
    file.write_all(sum.as_ref())?;
    file.sync_all()
}

/// Verifies the checksum of a newly opened file, and returns the SHA-256 of the whole file.
pub(super) fn verify(mut file: &File) -> Result<Digest> {
    let length = file.metadata().map_err(Error::storage)?.len();
    let sum_length = length % MIN_PAGE_SIZE;
    if sum_length != SHA256_OUTPUT_LEN as u64 {
        return Err(Error::corrupt("the snapshot has no checksum"));
    }

    let mut context = hash(file.take(length - sum_length)).map_err(Error::storage)?;
    let mut sum = [0; SHA256_OUTPUT_LEN];
    file.read_exact(&mut sum).map_err(Error::storage)?;
    if context.clone().finish().as_ref() != sum {
        return Err(Error::corrupt("snapshot checksum mismatch"));
    }

    context.update(&sum);
    Ok(context.finish())
}

fn hash(mut input: impl Read) -> io::Result<Context> {
    let mut context = Context::new(&SHA256);
    let mut buffer = vec![0; 1 << 16];
    while let read @ 1.. = input.read(&mut buffer)? {
        context.update(buffer.get(..read).unwrap_or_default());
    }
    Ok(context)
}
