//! Extracting one layer into a folder, in the form overlayfs wants.
//!
//! A layer is hostile input: its paths are resolved by the kernel with the folder as their root (`openat2`, `RESOLVE_IN_ROOT`), so neither
//! `..` nor a symbolic link leads out of it. Whiteouts become overlayfs's own: a 0:0 character device hides a name, the attribute
//! `trusted.overlay.opaque` hides everything below a folder.
//!
//! Overlayfs shows a folder with the mode, owner and times of the uppermost layer that has it. A layer has to have the folders that its
//! files are in, also those that its archive does not name: these take everything over from the layers beneath. That is a step of its own
//! ([`Extracted::lay_on`]), so that a layer can be extracted before those beneath it are there.

mod attributes;
mod beneath;
mod entry;
mod fields;
mod headers;
mod pipe;
mod sparse;
mod stream;
mod tree;

use std::cell::RefCell;
use std::ffi::CStr;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use tar::Archive;

use self::entry::Writer;
use self::headers::{Headers, Noting};
use self::stream::{Hashing, uncompress};
use self::tree::Tree;

const OPAQUE_ATTRIBUTE: &CStr = c"trusted.overlay.opaque";
/// Bytes that are read, handed on and written at once.
const CHUNK: usize = 256 << 10;

pub(super) fn digest_text(hash: &[u8]) -> String {
    hash.iter().fold("sha256:".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

/// What extracting found.
#[derive(Debug)]
pub(super) struct Extracted {
    /// The digest of the uncompressed archive.
    pub(super) diff_id: String,
    /// The uncompressed archive's size.
    pub(super) bytes: u64,
    /// The folders that were made only because something is in them, inner ones first.
    implied: Vec<PathBuf>,
}

/// Extracts a layer, compressed with gzip or Zstandard or not at all, into the existing empty folder `target`. Another thread uncompresses and
/// hashes while this one writes files.
pub(super) fn extract(source: impl Read + Send, target: &Path) -> io::Result<Extracted> {
    let (sink, archive) = pipe::pipe();
    let decode = move || {
        let mut plain = Hashing::new(uncompress(BufReader::with_capacity(CHUNK, source))?);
        sink.fill_from(&mut plain)?;
        plain.finish()
    };
    std::thread::scope(|scope| {
        let decoding =
            std::thread::Builder::new().name("uncompress".to_owned()).spawn_scoped(scope, decode)?;
        let written = write(archive, target);
        match (decoding.join().map_err(|_| io::Error::other("uncompressing panicked"))?, written) {
            (Ok((diff_id, bytes)), Ok(implied)) => Ok(Extracted { diff_id, bytes, implied }),
            // When one side fails the other one finds the pipe closed, which is not the cause.
            (Err(error), _) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            (_, Err(error)) | (Err(error), _) => Err(error),
        }
    })
}

fn write(source: impl Read, target: &Path) -> io::Result<Vec<PathBuf>> {
    let (headers, mut writer) = (Rc::new(RefCell::new(Headers::default())), Writer::new(Tree::open(target)?));
    let mut archive = Archive::new(Noting { inner: source, headers: Rc::clone(&headers) });
    headers.borrow_mut().begin();
    for entry in archive.entries()? {
        let mut entry = entry.map_err(|error| io::Error::new(error.kind(), printable(&error.to_string())))?;
        let extended = headers.borrow_mut().end();
        let path = tree::clean(sparse::name(&extended).unwrap_or(&entry.path()?));
        let written = writer.write(&mut entry, &path, &extended);
        written.map_err(|error| {
            io::Error::new(error.kind(), printable(&format!("{}: {error}", path.display())))
        })?;
        // Some kinds of entries have content that is of no interest. It is no header either.
        io::copy(&mut entry, &mut io::sink())?;
        headers.borrow_mut().begin();
    }
    // What follows the last entry counts for the digest.
    io::copy(&mut archive.into_inner().inner, &mut io::sink())?;
    writer.finish()
}

/// Errors quote the archive, which may be anything, and end up on terminals.
fn printable(text: &str) -> String {
    text.chars()
        .filter(|letter| !letter.is_control() && *letter != char::REPLACEMENT_CHARACTER)
        .take(500)
        .collect()
}

impl Extracted {
    /// Fits the layer in `target` to those that it will lie on, the lowest first: an entry that is not there must not change what a container
    /// sees.
    pub(super) fn lay_on(&self, target: &Path, beneath: &[PathBuf]) -> io::Result<()> {
        let tree = Tree::open(target)?;
        for path in &self.implied {
            if let Some(folder) = tree.folder_if_any(path)? {
                beneath::inherit(&folder, path, target, beneath)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
