//! Reads and writes the backup archive, a gzipped tar file.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use kube_shared_base::bounded;
use ring::digest::{Context, SHA256, digest};

use super::encryption::AgeIdentity;
use super::manifest::{FORMAT_VERSION, MANIFEST_FILE, SNAPSHOT_FILE};
use super::{Error, Manifest, Result, encryption};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// The length of a hash in the manifest.
const HASH_BYTES: u64 = 64;
/// The limit for the tar headers of one file, with its long name, in bytes.
const MAX_HEADER_BYTES: u64 = 64 << 10;
/// The limit for the padding after the last file, in bytes.
const MAX_PADDING_BYTES: u64 = 16 << 20;
/// The size of reads. With small ones, gzip spends much of its time on copying its window.
const BUFFER_BYTES: usize = 256 << 10;

/// Returns whether a file starts with the gzip or age magic bytes of a backup.
///
/// # Errors
/// Returns [`Error::Io`] if the file cannot be read, or is a pipe or a device.
pub fn is_backup(path: &Path) -> Result<bool> {
    // A restore opens the file more than once.
    bounded::ensure_regular(path).map_err(Error::io_at(path))?;
    let mut input = BufReader::new(File::open(path).map_err(Error::io_at(path))?);
    let head = input.fill_buf().map_err(Error::io_at(path))?;
    Ok(head.starts_with(GZIP_MAGIC) || head.starts_with(encryption::AGE_MAGIC))
}

/// Writes `files` and the snapshot to the archive, followed by the manifest with their hashes. The manifest
/// already has that of the snapshot.
pub(super) fn pack<W: Write>(
    out: W,
    files: &BTreeMap<String, Vec<u8>>,
    snapshot: &Path,
    manifest: &mut Manifest,
) -> io::Result<W> {
    let mut tar = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    let created = manifest.created.as_second().unsigned_abs();

    for (name, content) in files {
        tar.append_data(&mut file_header(content.len() as u64, created), name, content.as_slice())?;
        manifest.files.insert(name.clone(), hex::encode(digest(&SHA256, content)));
    }

    let snapshot = File::open(snapshot)?;
    let mut header = file_header(snapshot.metadata()?.len(), created);
    tar.append_data(&mut header, SNAPSHOT_FILE, BufReader::with_capacity(BUFFER_BYTES, snapshot))?;

    let text = serde_json::to_vec_pretty(manifest)?;
    tar.append_data(&mut file_header(text.len() as u64, created), MANIFEST_FILE, text.as_slice())?;
    tar.into_inner()?.finish()
}

fn file_header(size: u64, mtime: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(size);
    header.set_mode(0o600);
    header.set_mtime(mtime);
    header
}

/// Reads a whole backup and verifies every hash. Extracts the files into `dest_dir`, if given.
pub(super) fn unpack(path: &Path, identities: &[AgeIdentity], dest_dir: Option<&Path>) -> Result<Manifest> {
    let mut input = BufReader::new(File::open(path).map_err(Error::io_at(path))?);
    let is_encrypted = input.fill_buf().map_err(Error::io_at(path))?.starts_with(encryption::AGE_MAGIC);
    let plaintext: Box<dyn Read> =
        if is_encrypted { Box::new(encryption::decrypt(input, path, identities)?) } else { Box::new(input) };

    let ArchiveContents { manifest_json, hashes } = match read_entries(plaintext, dest_dir) {
        Ok(contents) => contents,
        Err(error) if is_host_error(&error) => return Err(Error::io_at(dest_dir.unwrap_or(path))(error)),
        Err(error) => {
            return Err(Error::refused(path, format!("is truncated, damaged or no backup: {error}")));
        }
    };

    let manifest = parse_manifest(path, &manifest_json)?;
    if manifest.files != hashes || !hashes.contains_key(SNAPSHOT_FILE) {
        return Err(Error::refused(path, "is damaged: its files do not match their hashes"));
    }
    Ok(manifest)
}

/// Whether an error comes from the operating system or from a lack of space, and so is not the backup's fault.
fn is_host_error(error: &io::Error) -> bool {
    error.raw_os_error().is_some() || error.kind() == io::ErrorKind::StorageFull
}

fn parse_manifest(path: &Path, json: &[u8]) -> Result<Manifest> {
    let not_a_backup = || Error::refused(path, "is no backup of a cluster");
    let manifest: serde_json::Value = serde_json::from_slice(json).map_err(|_| not_a_backup())?;

    // The format is checked first, because a newer one may have other fields.
    let format = manifest["format"].as_u64().ok_or_else(not_a_backup)?;
    if format > u64::from(FORMAT_VERSION) {
        let why = format!("has a newer format: restore it with release {}", manifest["version"]);
        return Err(Error::refused(path, why));
    }
    serde_json::from_value(manifest).map_err(|_| not_a_backup())
}

/// The unverified contents of an archive.
struct ArchiveContents {
    /// The manifest's bytes. An archive without one leaves them empty, which does not parse.
    manifest_json: Vec<u8>,
    /// The SHA-256 of each other file in hexadecimal, by name.
    hashes: BTreeMap<String, String>,
}

/// Reads and hashes the tar entries. Extracts them into `dest_dir`, if given.
fn read_entries(plaintext: impl Read, dest_dir: Option<&Path>) -> io::Result<ArchiveContents> {
    let allowance = Cell::new(MAX_HEADER_BYTES);
    let gzip = BufReader::with_capacity(BUFFER_BYTES, GzDecoder::new(plaintext));
    let mut tar = tar::Archive::new(HeaderLimit { inner: gzip, allowance: &allowance });

    let mut manifest_json = Vec::new();
    let mut hashes = BTreeMap::new();
    let mut listed_bytes = 0;
    for entry in tar.entries()? {
        let entry = entry?;
        // Until the next entry, the reader may consume this file and the headers that follow it.
        allowance.set(entry.size().saturating_add(MAX_HEADER_BYTES));

        // An absolute path, a `..` or a link could lead out of `dest_dir`.
        let name = entry.path()?.into_owned();
        let is_safe_path = name.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_safe_path || !entry.header().entry_type().is_file() {
            return Err(io::Error::other(format!("unexpected entry {}", name.display())));
        }

        // The manifest lists each file's name and hash, so its size limit also bounds the number of files.
        listed_bytes += name.as_os_str().len() as u64 + HASH_BYTES;
        if listed_bytes > MAX_MANIFEST_BYTES {
            return Err(io::Error::other("it has more files than its manifest can list"));
        }

        if name == Path::new(MANIFEST_FILE) {
            manifest_json = bounded::read_to_end(entry, MAX_MANIFEST_BYTES)?;
            continue;
        }

        let size = entry.size();
        let mut content = HashingReader::new(entry);
        match dest_dir {
            Some(dir) => {
                check_free_space(dir, &name, size)?;
                extract(&mut content, dir.join(&name))?;
            }
            None => _ = io::copy(&mut content, &mut io::sink())?,
        }
        hashes.insert(name.display().to_string(), content.into_hex_digest());
    }

    // Reads to the end, because gzip and age verify integrity only at the end of the stream.
    let mut gzip = tar.into_inner().inner;
    skip_padding(&mut gzip)?;
    let plaintext = gzip.into_inner().into_inner();
    skip_padding(plaintext)?;
    Ok(ArchiveContents { manifest_json, hashes })
}

fn skip_padding(source: impl Read) -> io::Result<()> {
    io::copy(&mut bounded::Reader::new(source, MAX_PADDING_BYTES), &mut io::sink()).map(drop)
}

/// Refuses a file that cannot fit, before it fills the disk of the data that it should replace.
fn check_free_space(dir: &Path, name: &Path, size: u64) -> io::Result<()> {
    const MIB: u64 = 1 << 20;

    let disk = rustix::fs::statvfs(dir)?;
    let reports_size = disk.f_blocks > 0;
    // Only root can use the reserved blocks, so this errs on the side of trying.
    let free = disk.f_bfree.saturating_mul(disk.f_frsize);
    if !reports_size || size <= free {
        return Ok(());
    }

    let needed_mib = size.div_ceil(MIB);
    let free_mib = free / MIB;
    let cause =
        format!("the backup's {} needs {needed_mib} MiB, and {free_mib} MiB are free", name.display());
    Err(io::Error::new(io::ErrorKind::StorageFull, cause))
}

fn extract(content: &mut impl Read, path: PathBuf) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    }
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    io::copy(content, &mut file)?;
    file.sync_all()
}

/// A reader that bounds the headers between two files. The `tar` crate buffers a long name of any size.
struct HeaderLimit<'a, R> {
    inner: R,
    /// The bytes that may be read before the next file begins.
    allowance: &'a Cell<u64>,
}

impl<R: Read> Read for HeaderLimit<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        let Some(rest) = self.allowance.get().checked_sub(read as u64) else {
            return Err(io::Error::other(format!("a file's headers exceed {} KiB", MAX_HEADER_BYTES >> 10)));
        };
        self.allowance.set(rest);
        Ok(read)
    }
}

/// A reader that computes the SHA-256 of the data read through it.
struct HashingReader<R> {
    inner: R,
    hash: Context,
}

impl<R> HashingReader<R> {
    fn new(inner: R) -> Self {
        Self { inner, hash: Context::new(&SHA256) }
    }

    fn into_hex_digest(self) -> String {
        hex::encode(self.hash.finish())
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.hash.update(buffer.get(..read).unwrap_or_default());
        Ok(read)
    }
}
