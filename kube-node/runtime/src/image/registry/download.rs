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
use crate::image::document::Descriptor;
use crate::image::stack::LayerArchive;
use crate::image::store::blocking;

/// The number of buffered bytes that triggers a write.
const WRITE_BATCH_BYTES: u64 = 512 << 10;
/// The number of buffered chunks that triggers a write, because each chunk may pin a whole connection buffer.
const WRITE_BATCH_CHUNKS: usize = 64;
/// The buffer size for hashing the part of a blob that an earlier pull has downloaded.
const RESUME_BUFFER_BYTES: usize = 128 << 10;

/// The write side of a blob download.
pub(crate) struct BlobDownload {
    pub(super) digest: String,
    pub(super) size: u64,
    /// The number of bytes received, whether written to the file or still in `pending`.
    pub(super) received: u64,
    pending: Vec<Bytes>,
    path: PathBuf,
    progress: LayerByteCounter,
    /// The file and hash state. `None` while a blocking write owns it, and after a write has failed.
    stored: Option<DownloadFile>,
}

/// The part of a download that has been written to disk.
struct DownloadFile {
    file: File,
    disk: DiskSpaceGuard,
    verifier: DigestVerifier,
    length: u64,
    /// Tells the [`DownloadReader`] each new length of the file.
    lengths: Sender<u64>,
}

/// The read side of a blob download. Blocks until more data arrives, and fails if the download ends early.
/// The data is not yet verified.
pub(crate) struct DownloadReader {
    file: File,
    size: u64,
    position: u64,
    /// The last length of the file that was received from `lengths`.
    available: u64,
    lengths: Receiver<u64>,
}

impl BlobDownload {
    /// Returns the name of a blob's download file.
    pub(crate) fn file_name(blob: &Descriptor) -> Result<String, RegistryError> {
        // The digest comes from the registry, so it is validated before it becomes part of a path.
        DigestVerifier::require(&blob.digest)?;
        let size = size_of_blob(blob)?;
        Ok(format!("{}-{size}", blob.digest.replace(':', "-")))
    }

    /// Opens a download, resuming from the file's existing content if there is any.
    pub(crate) async fn open(
        blob: &Descriptor,
        path: &Path,
        progress: LayerByteCounter,
    ) -> Result<(Self, DownloadReader), RegistryError> {
        let verifier = DigestVerifier::require(&blob.digest)?;
        let size = size_of_blob(blob)?;

        let (sender, lengths) = channel();
        let owned_path = path.to_owned();
        let (stored, file) = blocking(move || {
            DownloadFile::open(&owned_path, size, verifier, sender)
                .map_err(Error::io(format!("open {}", owned_path.display())))
        })
        .await
        .map_err(RegistryError::Local)?;

        let received = stored.length;
        progress.set(received);
        let download = Self {
            digest: blob.digest.clone(),
            size,
            received,
            pending: Vec::new(),
            path: path.to_owned(),
            progress,
            stored: Some(stored),
        };
        let reader = DownloadReader { file, size, position: 0, available: received, lengths };
        Ok((download, reader))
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
        self.progress.set(self.received);

        let written = self.stored.as_ref().map_or(0, |stored| stored.length);
        if self.received - written >= WRITE_BATCH_BYTES || self.pending.len() >= WRITE_BATCH_CHUNKS {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes the pending chunks to the file.
    pub(super) async fn flush(&mut self) -> Result<(), RegistryError> {
        let Some(mut stored) = self.stored.take() else { return Ok(()) };
        let chunks = std::mem::take(&mut self.pending);
        let context = format!("write {}", self.path.display());

        let stored = blocking(move || {
            stored.append(&chunks).map_err(Error::io(context))?;
            Ok(stored)
        })
        .await
        .map_err(RegistryError::Local)?;
        self.stored = Some(stored);
        Ok(())
    }

    /// Verifies the complete blob against its digest, and removes the file on a mismatch.
    pub(crate) fn verify(self) -> Result<(), RegistryError> {
        if let Some(stored) = self.stored
            && stored.verifier.matches()
        {
            return Ok(());
        }

        // If the file cannot be removed here, garbage collection prunes it later.
        let _ = std::fs::remove_file(&self.path);
        Err(RegistryError::Content(format!("blob {}: digest mismatch", self.digest)))
    }
}

fn size_of_blob(blob: &Descriptor) -> Result<u64, RegistryError> {
    blob.size.ok_or_else(|| RegistryError::Content(format!("blob {} without a size", blob.digest)))
}

impl DownloadFile {
    /// Opens or creates the file of a blob of `size` bytes. Also returns a handle for reading it.
    fn open(
        path: &Path,
        size: u64,
        mut verifier: DigestVerifier,
        lengths: Sender<u64>,
    ) -> io::Result<(Self, File)> {
        let mut file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;

        // The digest covers the whole blob, so a resumed download first hashes what is already there.
        let mut buffer = vec![0; RESUME_BUFFER_BYTES];
        let mut length = 0;
        loop {
            let count = file.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            verifier.update(&buffer[..count]);
            length += count as u64;
        }

        // Refuse a blob that cannot fit before any of it is downloaded.
        let mut disk = DiskSpaceGuard::new(file.try_clone()?.into());
        disk.charge(size.saturating_sub(length))?;

        let stored = Self { file: file.try_clone()?, disk, verifier, length, lengths };
        Ok((stored, file))
    }

    /// Appends with positional writes, so that a late write from a cancelled pull is harmless.
    fn append(&mut self, chunks: &[Bytes]) -> io::Result<()> {
        for chunk in chunks {
            self.disk.charge(chunk.len() as u64)?;
            self.verifier.update(chunk);
            self.file.write_all_at(chunk, self.length)?;
            self.length += chunk.len() as u64;
        }

        // The reader is gone if the extraction has failed, which reports its own error.
        let _ = self.lengths.send(self.length);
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

        let unread = usize::try_from(self.available - self.position).unwrap_or(usize::MAX);
        let limit = unread.min(buffer.len());
        let count = self.file.read_at(&mut buffer[..limit], self.position)?;
        self.position += count as u64;
        Ok(count)
    }
}
