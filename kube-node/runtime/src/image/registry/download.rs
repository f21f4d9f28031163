//! Downloads a blob to an append-only file that can be read while it grows.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use kube_node_seam::Error;
use kube_node_seam::progress::LayerByteCounter;

use super::{RegistryError, digest::DigestVerifier};
use crate::image::disk_space::DiskSpaceGuard;
use crate::image::document::ManifestOrIndex;
use crate::image::stack::LayerArchive;
use crate::image::store::blocking;

/// The number of buffered bytes that triggers a write.
const WRITE_BATCH_BYTES: u64 = 512 << 10;

/// The write side of a blob download.
pub(crate) struct BlobDownload {
    pub(super) digest: String,
    pub(super) size: u64,
    /// The number of bytes received, whether written to the file or still in `pending`.
    pub(super) received: u64,
    pending: Vec<Bytes>,
    path: PathBuf,
    meter: LayerByteCounter,
    /// The file and hash state. `None` while a blocking write owns it, and after a write has failed.
    stored: Option<DownloadFile>,
}

struct DownloadFile {
    file: File,
    disk: DiskSpaceGuard,
    hasher: DigestVerifier,
    length: u64,
    lengths: Sender<u64>,
}

/// The read side of a blob download. Blocks until more data arrives, and fails if the download ends early.
/// The data is not yet verified.
pub(crate) struct DownloadReader {
    file: File,
    size: u64,
    position: u64,
    available: u64,
    lengths: Receiver<u64>,
}

impl BlobDownload {
    /// Returns the name of a blob's download file.
    pub(crate) fn file_name(blob: &ManifestOrIndex) -> Result<String, RegistryError> {
        verifier_and_size(blob).map(|(_, size)| format!("{}-{size}", blob.digest.replace(':', "-")))
    }

    /// Opens a download, resuming from the file's existing content if there is any.
    pub(crate) async fn open(
        blob: &ManifestOrIndex,
        path: &Path,
        meter: LayerByteCounter,
    ) -> Result<(Self, DownloadReader), RegistryError> {
        let (hasher, size) = verifier_and_size(blob)?;
        let (sender, lengths) = channel();
        let owned = path.to_owned();
        let context = format!("open {}", path.display());
        let open = move || DownloadFile::open(&owned, size, hasher, sender).map_err(Error::io(context));
        let (stored, file) = blocking(open).await.map_err(RegistryError::Local)?;
        let digest = blob.digest.clone();
        let path = path.to_owned();
        let received = stored.length;
        meter.set(received);
        let download =
            Self { digest, size, received, pending: Vec::new(), path, meter, stored: Some(stored) };
        Ok((download, DownloadReader { file, size, position: 0, available: received, lengths }))
    }

    /// Buffers the next chunk, and flushes when enough is pending.
    pub(super) async fn push_chunk(&mut self, bytes: Bytes) -> Result<(), RegistryError> {
        if self.received + bytes.len() as u64 > self.size {
            return Err(RegistryError::Content(format!(
                "blob {} is larger than {} bytes",
                self.digest, self.size
            )));
        }
        self.received += bytes.len() as u64;
        self.pending.push(bytes);
        self.meter.set(self.received);
        let written = self.stored.as_ref().map_or(0, |stored| stored.length);
        // Limit the chunk count too, because each chunk may pin a whole connection buffer.
        if self.received - written >= WRITE_BATCH_BYTES || self.pending.len() >= 64 {
            self.flush().await
        } else {
            Ok(())
        }
    }

    /// Writes the pending chunks to the file.
    pub(super) async fn flush(&mut self) -> Result<(), RegistryError> {
        let Some(mut stored) = self.stored.take() else { return Ok(()) };
        let chunks = std::mem::take(&mut self.pending);
        let context = format!("write {}", self.path.display());
        let write = move || stored.append(&chunks).map(|()| stored).map_err(Error::io(context));
        self.stored = Some(blocking(write).await.map_err(RegistryError::Local)?);
        Ok(())
    }

    /// Verifies the complete blob against its digest, and removes the file on a mismatch.
    pub(crate) fn verify(self) -> Result<(), RegistryError> {
        if self.stored.is_some_and(|stored| stored.hasher.matches()) {
            return Ok(());
        }
        let _pruned_later = std::fs::remove_file(&self.path);
        Err(RegistryError::Content(format!("blob {}: digest mismatch", self.digest)))
    }
}

fn verifier_and_size(blob: &ManifestOrIndex) -> Result<(DigestVerifier, u64), RegistryError> {
    let digest = &blob.digest;
    let hasher = DigestVerifier::for_digest(digest)
        .ok_or_else(|| RegistryError::Content(format!("unsupported digest algorithm {digest:?}")))?;
    Ok((hasher, blob.size.ok_or_else(|| RegistryError::Content(format!("blob {digest} without a size")))?))
}

impl DownloadFile {
    fn open(
        path: &Path,
        size: u64,
        mut hasher: DigestVerifier,
        lengths: Sender<u64>,
    ) -> io::Result<(Self, File)> {
        let mut file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut buffer = vec![0; 128 << 10];
        let mut length = 0;
        while let n @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..n]);
            length += n as u64;
        }

        let mut disk = DiskSpaceGuard::new(file.try_clone()?.into());
        disk.charge(size.saturating_sub(length))?;
        Ok((Self { file: file.try_clone()?, disk, hasher, length, lengths }, file))
    }

    /// Appends with positional writes, so that a late write from a cancelled pull is harmless.
    fn append(&mut self, chunks: &[Bytes]) -> io::Result<()> {
        for chunk in chunks {
            self.disk.charge(chunk.len() as u64)?;
            self.hasher.update(chunk);
            self.file.write_all_at(chunk, self.length)?;
            self.length += chunk.len() as u64;
        }
        let _reader_has_failed = self.lengths.send(self.length);
        Ok(())
    }
}

impl DownloadReader {
    fn wait_for_more(&mut self) -> io::Result<()> {
        self.available = self.lengths.recv().map_err(|_| io::Error::other("the download has ended early"))?;
        Ok(())
    }
}

impl LayerArchive for DownloadReader {
    fn wait_until_complete(&mut self) -> io::Result<()> {
        while self.available < self.size {
            self.wait_for_more()?;
        }
        Ok(())
    }
}

impl Read for DownloadReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.position == self.available && self.position < self.size {
            self.wait_for_more()?;
        }
        let limit = usize::try_from(self.available - self.position)
            .map_or(buffer.len(), |limit| limit.min(buffer.len()));
        let n = self.file.read_at(&mut buffer[..limit], self.position)?;
        self.position += n as u64;
        Ok(n)
    }
}
