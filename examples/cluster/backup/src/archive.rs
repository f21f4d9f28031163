//! The gzipped tar file.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use ring::digest::{Context, SHA256};

use super::encryption::Identity;
use super::manifest::{FORMAT, MANIFEST, SNAPSHOT};
use super::{Error, Manifest, Result, encryption};

const GZIP: &[u8] = &[0x1f, 0x8b];
const LARGEST_MANIFEST: u64 = 1 << 20;

/// Whether a file begins as a backup does.
pub(super) fn is_one(path: &Path) -> Result<bool> {
    let mut input = BufReader::new(File::open(path).map_err(Error::at(path))?);
    let head = input.fill_buf().map_err(Error::at(path))?;
    Ok(head.starts_with(GZIP) || head.starts_with(encryption::MAGIC))
}

/// Writes small files and the snapshot, and then the manifest, which gets their hashes.
pub(super) fn pack<W: Write>(
    out: W,
    files: &BTreeMap<String, Vec<u8>>,
    snapshot: &Path,
    manifest: &mut Manifest,
) -> io::Result<W> {
    let mut tar = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    let created = manifest.created.as_second().unsigned_abs();
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let (mut header, mut content) = (tar::Header::new_gnu(), Hashed::new(content));
        header.set_size(size);
        header.set_mode(0o600);
        header.set_mtime(created);
        tar.append_data(&mut header, name, &mut content).map(|()| content.hex())
    };
    for (name, content) in files {
        manifest.files.insert(name.clone(), append(name, content.len() as u64, &mut &content[..])?);
    }
    let mut snapshot = File::open(snapshot)?;
    manifest.files.insert(SNAPSHOT.into(), append(SNAPSHOT, snapshot.metadata()?.len(), &mut snapshot)?);
    let text = serde_json::to_vec_pretty(manifest)?;
    append(MANIFEST, text.len() as u64, &mut &text[..])?;
    tar.into_inner()?.finish()
}

/// Reads a backup to its end and checks every hash. Its files are written below `into`, if that is given.
pub(super) fn unpack(path: &Path, identities: &[Identity], into: Option<&Path>) -> Result<Manifest> {
    let mut input = BufReader::new(File::open(path).map_err(Error::at(path))?);
    let plain: Box<dyn Read> = match input.fill_buf().map_err(Error::at(path))?.starts_with(encryption::MAGIC)
    {
        true => Box::new(encryption::decrypt(input, path, identities)?),
        false => Box::new(input),
    };
    let (manifest, hashes) = entries(plain, into).map_err(|error| match error.raw_os_error() {
        Some(_) => Error::at(into.unwrap_or(path))(error),
        None => Error::refused(path, format!("is truncated, damaged or no backup: {error}")),
    })?;
    let foreign = || Error::refused(path, "is no backup of a cluster");
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).map_err(|_| foreign())?;
    if manifest["format"].as_u64().ok_or_else(foreign)? > FORMAT.into() {
        return Err(Error::refused(
            path,
            format!("has a newer format: restore it with release {}", manifest["version"]),
        ));
    }
    let manifest: Manifest = serde_json::from_value(manifest).map_err(|_| foreign())?;
    match manifest.files == hashes && hashes.contains_key(SNAPSHOT) {
        true => Ok(manifest),
        false => Err(Error::refused(path, "is damaged: its files do not match their hashes")),
    }
}

/// The text of the manifest, and the hashes of all other files.
fn entries(plain: impl Read, into: Option<&Path>) -> io::Result<(Vec<u8>, BTreeMap<String, String>)> {
    let (mut tar, mut manifest, mut hashes) =
        (tar::Archive::new(GzDecoder::new(plain)), Vec::new(), BTreeMap::new());
    for entry in tar.entries()? {
        let entry = entry?;
        let name = entry.path()?.into_owned();
        let is_below = name.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_below || !entry.header().entry_type().is_file() {
            return Err(io::Error::other(format!("unexpected entry {}", name.display())));
        }
        if name == Path::new(MANIFEST) {
            entry.take(LARGEST_MANIFEST).read_to_end(&mut manifest)?;
            continue;
        }
        let mut content = Hashed::new(entry);
        match into {
            Some(dir) => extract(&mut content, dir.join(&name))?,
            None => _ = io::copy(&mut content, &mut io::sink())?,
        }
        hashes.insert(name.display().to_string(), content.hex());
    }
    // The checks of gzip and of age come at their ends.
    let mut gzip = tar.into_inner();
    io::copy(&mut gzip, &mut io::sink())?;
    io::copy(&mut gzip.into_inner(), &mut io::sink())?;
    Ok((manifest, hashes))
}

fn extract(content: &mut impl Read, to: PathBuf) -> io::Result<()> {
    to.parent().map_or(Ok(()), |dir| DirBuilder::new().recursive(true).mode(0o700).create(dir))?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(to)?;
    io::copy(content, &mut file)?;
    file.sync_all()
}

/// Hashes what is read through it.
struct Hashed<R>(R, Context);

impl<R> Hashed<R> {
    fn new(inner: R) -> Self {
        Self(inner, Context::new(&SHA256))
    }

    fn hex(self) -> String {
        self.1.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        self.1.update(buffer.get(..read).unwrap_or_default());
        Ok(read)
    }
}
