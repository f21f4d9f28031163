//! Reads and writes the files of a PKI directory. Writes are atomic, and errors name the file.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::{Identity, PkiError};

pub(super) fn make_dir(dir: &Path) -> Result<(), PkiError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(file_error(dir))
}

/// Reads a file as text, or returns `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<String>, PkiError> {
    match kube_shared_base::text::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::File { path: path.to_owned(), source }),
    }
}

/// Locks `dir` until the returned file is dropped. A CLI command may modify files that a running cluster is
/// renewing.
pub(super) fn lock(dir: &Path) -> Result<fs::File, PkiError> {
    let file = fs::File::open(dir).map_err(file_error(dir))?;
    file.lock().map_err(file_error(dir))?;
    Ok(file)
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> Result<(), PkiError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map_err(file_error(path)),
    }
}

/// Writes a certificate and its key. Both are complete before they replace the old pair, so a full disk leaves
/// that intact. The old certificate is removed first, so a crash leaves a missing certificate, which is reissued,
/// rather than a mismatched pair.
pub(super) fn write_pair(dir: &Path, name: &str, identity: &Identity) -> Result<(), PkiError> {
    let certificate = dir.join(format!("{name}.crt"));
    let key = dir.join(format!("{name}.key"));
    let new_certificate = dir.join(format!(".{name}.crt.new"));
    let new_key = dir.join(format!(".{name}.key.new"));

    write_public(&new_certificate, &identity.cert_pem)?;
    if let Err(error) = write_secret(&new_key, &identity.key_pem) {
        // A leftover file is harmless, because the next attempt overwrites it.
        let _ = remove(&new_certificate);
        return Err(error);
    }

    remove(&certificate)?;
    rename_durably(dir, &new_key, &key).map_err(file_error(&key))?;
    rename_durably(dir, &new_certificate, &certificate).map_err(file_error(&certificate))
}

pub(super) fn write_public(path: &Path, text: &str) -> Result<(), PkiError> {
    write_atomically(path, text, 0o644)
}

pub(super) fn write_secret(path: &Path, text: &str) -> Result<(), PkiError> {
    write_atomically(path, text, 0o600)
}

fn write_atomically(path: &Path, text: &str, mode: u32) -> Result<(), PkiError> {
    kube_shared_base::file::replace_durably(path, mode, text.as_bytes()).map_err(file_error(path))
}

/// Renames a file within `dir`, and waits until the new name is on disk.
fn rename_durably(dir: &Path, from: &Path, to: &Path) -> std::io::Result<()> {
    fs::rename(from, to)?;
    fs::File::open(dir)?.sync_all()
}

fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> PkiError + use<> {
    let path = path.to_owned();
    move |source| PkiError::File { path, source }
}
