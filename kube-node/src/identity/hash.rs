use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::certificate::invalid_pem;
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
        let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).map_err(|_| invalid_pem())?;
        let (_, certificate) = X509Certificate::from_der(&pem.contents).map_err(|_| invalid_pem())?;
        Ok(Self(Sha256::digest(certificate.public_key().raw).into()))
    }
}

impl FromStr for KeyHash {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if let Some(digits) = text.strip_prefix("sha256:")
            && let Ok(bytes) = hex::FromHex::from_hex(digits)
        {
            return Ok(Self(bytes));
        }
        Err(Error::Invalid(format!("{text:?} is not sha256: and 64 hexadecimal digits")))
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sha256:")?;
        f.write_str(&hex::encode(self.0))
    }
}
