//! Reads and writes the backup archive, a gzipped tar file.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{Context, SHA256, digest};

use super::encryption::AgeIdentity;
use super::manifest::{FORMAT_VERSION, MANIFEST_FILE, SNAPSHOT_FILE};
use super::{Error, Manifest, Result, encryption};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// The size of reads. With small ones, gzip spends much of its time on copying its window.
const BUFFER_BYTES: usize = 256 << 10;

/// Returns whether a file starts with the gzip or age magic bytes of a backup.
///
/// # Errors
/// Returns [`Error::Io`] if the file cannot be read.
pub fn is_backup(path: &Path) -> Result<bool> {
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
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o600);
        header.set_mtime(created);
        tar.append_data(&mut header, name, content)
    };

    for (name, content) in files {
        append(name, content.len() as u64, &mut &content[..])?;
        manifest.files.insert(name.clone(), hex::encode(digest(&SHA256, content)));
    }

    let snapshot = File::open(snapshot)?;
    let size = snapshot.metadata()?.len();
    append(SNAPSHOT_FILE, size, &mut BufReader::with_capacity(BUFFER_BYTES, snapshot))?;

    let text = serde_json::to_vec_pretty(manifest)?;
    append(MANIFEST_FILE, text.len() as u64, &mut &text[..])?;
    tar.into_inner()?.finish()
}

/// Reads a whole backup and verifies every hash. Extracts the files into `dest_dir`, if given.
pub(super) fn unpack(path: &Path, identities: &[AgeIdentity], dest_dir: Option<&Path>) -> Result<Manifest> {
    let mut input = BufReader::new(File::open(path).map_err(Error::io_at(path))?);
    let plaintext: Box<dyn Read> =
        match input.fill_buf().map_err(Error::io_at(path))?.starts_with(encryption::AGE_MAGIC) {
            true => Box::new(encryption::decrypt(input, path, identities)?),
            false => Box::new(input),
        };
    let (manifest, hashes) =
        read_entries(plaintext, dest_dir).map_err(|error| match error.raw_os_error() {
            Some(_) => Error::io_at(dest_dir.unwrap_or(path))(error),
            None => Error::refused(path, format!("is truncated, damaged or no backup: {error}")),
        })?;
    let not_a_backup = || Error::refused(path, "is no backup of a cluster");
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).map_err(|_| not_a_backup())?;
    if manifest["format"].as_u64().ok_or_else(not_a_backup)? > FORMAT_VERSION.into() {
        return Err(Error::refused(
            path,
            format!("has a newer format: restore it with release {}", manifest["version"]),
        ));
    }
    let manifest: Manifest = serde_json::from_value(manifest).map_err(|_| not_a_backup())?;
    match manifest.files == hashes && hashes.contains_key(SNAPSHOT_FILE) {
        true => Ok(manifest),
        false => Err(Error::refused(path, "is damaged: its files do not match their hashes")),
    }
}

/// Reads the tar entries, and returns the manifest's bytes and the hashes of all other files.
fn read_entries(
    plaintext: impl Read,
    dest_dir: Option<&Path>,
) -> io::Result<(Vec<u8>, BTreeMap<String, String>)> {
    let mut tar = tar::Archive::new(BufReader::with_capacity(BUFFER_BYTES, GzDecoder::new(plaintext)));
    let mut manifest = Vec::new();
    let mut hashes = BTreeMap::new();
    for entry in tar.entries()? {
        let entry = entry?;
        let name = entry.path()?.into_owned();
        let is_safe_path = name.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_safe_path || !entry.header().entry_type().is_file() {
            return Err(io::Error::other(format!("unexpected entry {}", name.display())));
        }
        if name == Path::new(MANIFEST_FILE) {
            entry.take(MAX_MANIFEST_BYTES).read_to_end(&mut manifest)?;
            continue;
        }
        let mut content = HashingReader::new(entry);
        match dest_dir {
            Some(dir) => extract(&mut content, dir.join(&name))?,
            None => _ = io::copy(&mut content, &mut io::sink())?,
        }
        hashes.insert(name.display().to_string(), content.into_hex_digest());
    }
    // Reads to the end, because gzip and age verify integrity only at the end of the stream.
    let mut gzip = tar.into_inner();
    io::copy(&mut gzip, &mut io::sink())?;
    io::copy(&mut gzip.into_inner().into_inner(), &mut io::sink())?;
    Ok((manifest, hashes))
}

fn extract(content: &mut impl Read, path: PathBuf) -> io::Result<()> {
    path.parent().map_or(Ok(()), |dir| DirBuilder::new().recursive(true).mode(0o700).create(dir))?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    io::copy(content, &mut file)?;
    file.sync_all()
}

/// A reader that computes the SHA-256 of the data read through it.
struct HashingReader<R>(R, Context);

impl<R> HashingReader<R> {
    fn new(inner: R) -> Self {
        Self(inner, Context::new(&SHA256))
    }

    fn into_hex_digest(self) -> String {
        hex::encode(self.1.finish())
    }
}

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        self.1.update(buffer.get(..read).unwrap_or_default());
        Ok(read)
    }
}
