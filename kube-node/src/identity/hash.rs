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
        let read = || {
            let digits = text.strip_prefix("sha256:")?.as_bytes();
            let (pairs, rest) = digits.as_chunks::<2>();
            let byte = |pair: &[u8; 2]| {
                let is_hex = pair.iter().all(u8::is_ascii_hexdigit);
                u8::from_str_radix(std::str::from_utf8(pair).ok().filter(|_| is_hex)?, 16).ok()
            };
            let bytes = pairs.iter().map(byte).collect::<Option<Vec<u8>>>()?;
            bytes.try_into().ok().filter(|_| rest.is_empty()).map(Self)
        };
        read().ok_or_else(|| Error::Invalid(format!("{text:?} is not sha256: and 64 hexadecimal digits")))
    }
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sha256:")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
