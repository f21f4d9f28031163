//! Loads token verification keys from PEM.

use kube_shared_transport::jwt::SigningKey;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{PemObject, SectionKind};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{PublicKey, TokenError};

impl PublicKey {
    /// Parses all public keys in a PEM string, including those derived from private keys and certificates.
    pub fn all_from_pem(pem: &str) -> Result<Vec<Self>, TokenError> {
        let mut keys = Vec::new();
        for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(pem.as_bytes()) {
            let (kind, der) = section.map_err(|_| TokenError::Key)?;
            keys.push(Self::from_pem_section(kind, der)?);
        }

        if keys.is_empty() {
            return Err(TokenError::Key);
        }
        Ok(keys)
    }

    fn from_pem_section(kind: SectionKind, der: Vec<u8>) -> Result<Self, TokenError> {
        match kind {
            SectionKind::PublicKey => Self::from_der(&der),
            SectionKind::Certificate => {
                let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| TokenError::Key)?;
                Self::from_der(certificate.public_key().raw)
            }
            kind => {
                let der = PrivateKeyDer::from_pem(kind, der).ok_or(TokenError::Key)?;
                let key = SigningKey::from_der(&der).ok_or(TokenError::Key)?;
                Self::from_private_key(&key)
            }
        }
    }
}
