use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use super::{Identity, PkiError};

fn at(path: &Path) -> impl FnOnce(std::io::Error) -> PkiError {
    let path = path.to_owned();
    move |source| PkiError::File { path, source }
}

pub(super) fn make_dir(dir: &Path) -> Result<(), PkiError> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(at(dir))
}

/// The file's text, or `None` if there is no such file.
pub(super) fn read(path: &Path) -> Result<Option<String>, PkiError> {
    match kube_api_compat::text::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path)(error)),
    }
}

/// Keeps other writers out of `dir` while the file is open: a command may change what a running cluster renews.
pub(super) fn lock(dir: &Path) -> Result<fs::File, PkiError> {
    fs::File::open(dir).and_then(|folder| folder.lock().map(|()| folder)).map_err(at(dir))
}

pub(super) fn remove(path: &Path) -> Result<(), PkiError> {
    fs::remove_file(path)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(at(path)(error)) })
}

/// A crash leaves no certificate, which is then issued again, rather than one beside another one's key.
pub(super) fn write_pair(dir: &Path, name: &str, identity: &Identity) -> Result<(), PkiError> {
    let certificate = dir.join(format!("{name}.crt"));
    remove(&certificate)?;
    write_secret(&dir.join(format!("{name}.key")), &identity.key_pem)?;
    write_public(&certificate, &identity.cert_pem)
}

pub(super) fn write_public(path: &Path, text: &str) -> Result<(), PkiError> {
    write(path, text, 0o644)
}

pub(super) fn write_secret(path: &Path, text: &str) -> Result<(), PkiError> {
    write(path, text, 0o600)
}

fn write(path: &Path, text: &str, mode: u32) -> Result<(), PkiError> {
    let fresh = path.with_extension("new");
    let written = || {
        let _ = fs::remove_file(&fresh);
        let mut file = fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&fresh)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&fresh, path)?;
        path.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
    };
    written().map_err(at(path))
}
