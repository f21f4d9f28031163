//! Encrypts backups to age public keys, so that the machine that writes them cannot read them.
#![expect(deprecated, reason = "`age-keygen` still makes X25519 keys by default")]

use std::fmt;
use std::io::{BufRead, Read, Write};
use std::path::Path;
use std::str::FromStr;

use age::stream::StreamWriter;
use age::{Decryptor, Encryptor, IdentityFile, pq, x25519};
use serde::{Deserialize, Serialize};

use super::{Error, Result};

pub(super) type AgeIdentity = Box<dyn age::Identity + Send + Sync>;

/// The magic bytes at the start of an age-encrypted file.
pub(super) const AGE_MAGIC: &[u8] = b"age-encryption.org/";

/// An age public key in the format of `age-keygen`: `age1…`, or the post-quantum `age1pq1…`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Recipient(String);

impl Recipient {
    fn is_post_quantum(&self) -> bool {
        self.0.starts_with("age1pq1")
    }

    fn key(&self) -> Result<Box<dyn age::Recipient>> {
        let invalid = || Error::Key("expected an age public key (age1...), as age-keygen prints it".into());
        if self.is_post_quantum() {
            let key: pq::Recipient = self.0.parse().map_err(|_| invalid())?;
            Ok(Box::new(key))
        } else {
            let key: x25519::Recipient = self.0.parse().map_err(|_| invalid())?;
            Ok(Box::new(key))
        }
    }
}

impl FromStr for Recipient {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let recipient = Self(text.trim().to_owned());
        recipient.key().map(|_| recipient)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Encrypts to `recipients` and to an ephemeral key, which is kept only until the written file has been
/// verified with it.
pub(super) fn encrypt<W: Write>(out: W, recipients: &[Recipient]) -> Result<(StreamWriter<W>, AgeIdentity)> {
    let mut keys = recipients.iter().map(Recipient::key).collect::<Result<Vec<_>>>()?;
    let ephemeral: AgeIdentity = if recipients.iter().any(Recipient::is_post_quantum) {
        let ephemeral = pq::Identity::generate();
        keys.push(Box::new(ephemeral.to_public()));
        Box::new(ephemeral)
    } else {
        let ephemeral = x25519::Identity::generate();
        keys.push(Box::new(ephemeral.to_public()));
        Box::new(ephemeral)
    };
    let failed = |error: &dyn fmt::Display| Error::Key(format!("failed to encrypt: {error}"));
    let encryptor =
        Encryptor::with_recipients(keys.iter().map(|key| &**key)).map_err(|error| failed(&error))?;
    Ok((encryptor.wrap_output(out).map_err(|error| failed(&error))?, ephemeral))
}

pub(super) fn decrypt<R: BufRead>(
    input: R,
    path: &Path,
    identities: &[AgeIdentity],
) -> Result<impl Read + use<R>> {
    let damaged = |error| Error::refused(path, format!("is truncated or damaged: {error}"));
    let decryptor = Decryptor::new_buffered(input).map_err(damaged)?;
    decryptor.decrypt(identities.iter().map(|identity| &**identity as _)).map_err(|error| match error {
        age::DecryptError::NoMatchingKeys => Error::Key(format!(
            "{} is encrypted, and needs the identity of one of its recipients",
            path.display()
        )),
        error => damaged(error),
    })
}

/// Reads the private keys from an `age-keygen` identity file.
pub(super) fn read_identities(file: &Path) -> Result<Vec<AgeIdentity>> {
    let text = kube_shared_base::text::read(file).map_err(Error::io_at(file))?;
    let identity_file = IdentityFile::from_buffer(text.as_bytes()).map_err(Error::io_at(file))?;
    identity_file.into_identities().map_err(|error| Error::Key(format!("{}: {error}", file.display())))
}
