//! Loads token verification keys from PEM.

use kube_shared_transport::jwt::SigningKey;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::{PemObject, SectionKind};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{PublicKey, TokenError};

impl PublicKey {
    /// Parses all public keys in a PEM string, including those derived from private keys and certificates.
    pub fn all_from_pem(pem: &str) -> Result<Vec<Self>, TokenError> {
        let sections = <(SectionKind, Vec<u8>)>::pem_slice_iter(pem.as_bytes());
        let keys = sections.map(|section| {
            let (kind, der) = section.map_err(|_| TokenError::Key)?;
            match kind {
                SectionKind::PublicKey => Self::from_der(&der),
                SectionKind::Certificate => {
                    let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| TokenError::Key)?;
                    Self::from_der(certificate.public_key().raw)
                }
                kind => {
                    let key = PrivateKeyDer::from_pem(kind, der).and_then(|der| SigningKey::from_der(&der));
                    Self::from_private_key(&key.ok_or(TokenError::Key)?)
                }
            }
        });
        let keys: Vec<Self> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(TokenError::Key) } else { Ok(keys) }
    }
}
