use std::fmt;
use std::str::FromStr;

use ring::digest::{SHA256, digest};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::{Error, Result};

/// The hash of a CA's public key, written as `sha256:HEX`. A joining node uses it to verify the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyHash([u8; 32]);

impl KeyHash {
    /// Computes the hash of the public key in a PEM certificate.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if `pem` is not a valid certificate.
    pub fn of_certificate(pem: &str) -> Result<Self> {
        let parsed = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok();
        let hash = parsed.and_then(|(_, pem)| Self::from_der(&pem.contents));
        hash.ok_or_else(|| Error::Invalid("not a PEM certificate".to_owned()))
    }

    pub(super) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        digest(&SHA256, certificate.public_key().raw).as_ref().try_into().ok().map(Self)
    }
}

impl FromStr for KeyHash {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let bytes = text.strip_prefix("sha256:").and_then(|digits| hex::FromHex::from_hex(digits).ok());
        bytes
            .map(Self)
            .ok_or_else(|| Error::Invalid(format!("{text:?} is not sha256: and 64 hexadecimal digits")))
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sha256:")?;
        f.write_str(&hex::encode(self.0))
    }
}
