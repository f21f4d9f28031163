//! A blob on its way to a file, which only grows, and is read while it does.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};

use bytes::Bytes;
use kube_node_seam::Error;
use kube_node_seam::progress::Meter;

use super::{Fault, digest::Hasher};
use crate::image::document::Document;
use crate::image::store::blocking;

/// Bytes that are written at once.
const BATCH: u64 = 512 << 10;

/// The writing side.
pub(crate) struct Download {
    pub(super) digest: String,
    pub(super) size: u64,
    /// Bytes that are in the file or in `pending`.
    pub(super) received: u64,
    pending: Vec<Bytes>,
    path: PathBuf,
    meter: Meter,
    /// Absent while a thread has it, and after a write that failed.
    stored: Option<Stored>,
}

struct Stored {
    file: File,
    hasher: Hasher,
    length: u64,
    lengths: Sender<u64>,
}

/// The reading side: blocks until there is more, and fails when the download ends early. What it reads is not verified yet.
pub(crate) struct Arriving {
    file: File,
    size: u64,
    position: u64,
    available: u64,
    lengths: Receiver<u64>,
}

impl Download {
    /// A name for the file of a blob.
    pub(crate) fn file_name(blob: &Document) -> Result<String, Fault> {
        expectations(blob).map(|(_, size)| format!("{}-{size}", blob.digest.replace(':', "-")))
    }

    /// Goes on after what the file has, if it is there.
    pub(crate) async fn open(blob: &Document, path: &Path, meter: Meter) -> Result<(Self, Arriving), Fault> {
        let ((hasher, size), (sender, lengths)) = (expectations(blob)?, channel());
        let (owned, doing) = (path.to_owned(), format!("open {}", path.display()));
        let open = move || Stored::open(&owned, hasher, sender).map_err(Error::io(doing));
        let (stored, file) = blocking(open).await.map_err(Fault::Local)?;
        let (digest, path, received) = (blob.digest.clone(), path.to_owned(), stored.length);
        meter.set(received);
        let download =
            Self { digest, size, received, pending: Vec::new(), path, meter, stored: Some(stored) };
        Ok((download, Arriving { file, size, position: 0, available: received, lengths }))
    }

    /// Takes the next bytes.
    pub(super) async fn take(&mut self, bytes: Bytes) -> Result<(), Fault> {
        if self.received + bytes.len() as u64 > self.size {
            return Err(Fault::Content(format!("blob {} is larger than {} bytes", self.digest, self.size)));
        }
        self.received += bytes.len() as u64;
        self.pending.push(bytes);
        self.meter.set(self.received);
        let written = self.stored.as_ref().map_or(0, |stored| stored.length);
        // Each piece may keep a whole buffer of the connection alive.
        if self.received - written >= BATCH || self.pending.len() >= 64 { self.flush().await } else { Ok(()) }
    }

    /// Writes what has been taken.
    pub(super) async fn flush(&mut self) -> Result<(), Fault> {
        let Some(mut stored) = self.stored.take() else { return Ok(()) };
        let (pieces, doing) = (std::mem::take(&mut self.pending), format!("write {}", self.path.display()));
        let write = move || stored.append(&pieces).map(|()| stored).map_err(Error::io(doing));
        self.stored = Some(blocking(write).await.map_err(Fault::Local)?);
        Ok(())
    }

    /// Compares the whole with its digest. A file that has other content is removed.
    pub(crate) fn verify(self) -> Result<(), Fault> {
        if self.stored.is_some_and(|stored| stored.hasher.matches()) {
            return Ok(());
        }
        let _pruned_later = std::fs::remove_file(&self.path);
        Err(Fault::Content(format!("blob {}: digest mismatch", self.digest)))
    }
}

fn expectations(blob: &Document) -> Result<(Hasher, u64), Fault> {
    let digest = &blob.digest;
    let hasher = Hasher::expecting(digest)
        .ok_or_else(|| Fault::Content(format!("unsupported digest algorithm {digest:?}")))?;
    Ok((hasher, blob.size.ok_or_else(|| Fault::Content(format!("blob {digest} without a size")))?))
}

impl Stored {
    fn open(path: &Path, mut hasher: Hasher, lengths: Sender<u64>) -> io::Result<(Self, File)> {
        let mut file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        let (mut buffer, mut length) = (vec![0; 128 << 10], 0);
        while let n @ 1.. = file.read(&mut buffer)? {
            hasher.update(&buffer[..n]);
            length += n as u64;
        }
        Ok((Self { file: file.try_clone()?, hasher, length, lengths }, file))
    }

    /// Writes at positions: the last write of a pull that was cancelled may come late, and then changes nothing.
    fn append(&mut self, pieces: &[Bytes]) -> io::Result<()> {
        for piece in pieces {
            self.hasher.update(piece);
            self.file.write_all_at(piece, self.length)?;
            self.length += piece.len() as u64;
        }
        let _reader_has_failed = self.lengths.send(self.length);
        Ok(())
    }
}

impl Read for Arriving {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.position == self.available && self.position < self.size {
            self.available =
                self.lengths.recv().map_err(|_| io::Error::other("the download has ended early"))?;
        }
        let most = usize::try_from(self.available - self.position)
            .map_or(buffer.len(), |most| most.min(buffer.len()));
        let n = self.file.read_at(&mut buffer[..most], self.position)?;
        self.position += n as u64;
        Ok(n)
    }
}
