use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use jiff::Timestamp;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::{Error, Result};

/// A certificate of a node with its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeCertificate {
    cert_pem: String,
    key_pem: String,
    common_name: String,
    /// The names and addresses that it serves.
    alternatives: BTreeSet<String>,
    begins: Timestamp,
    ends: Timestamp,
}

impl fmt::Debug for NodeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("NodeCertificate");
        shown.field("common_name", &self.common_name).field("ends", &self.ends).finish_non_exhaustive()
    }
}

impl NodeCertificate {
    /// A certificate and its private key (PKCS#8), both PEM. Behind the certificate there may be those of its CAs.
    ///
    /// # Errors
    /// [`Error::Invalid`] if there is no certificate.
    pub fn new(cert_pem: impl Into<String>, key_pem: impl Into<String>) -> Result<Self> {
        let (cert_pem, key_pem) = (cert_pem.into(), key_pem.into());
        let invalid = || Error::Invalid("not a PEM certificate".to_owned());
        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).map_err(|_| invalid())?;
        let (_, certificate) = X509Certificate::from_der(&pem.contents).map_err(|_| invalid())?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(text);
        let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let time = |seconds| Timestamp::from_second(seconds).map_err(|_| invalid());
        let (begins, ends) = (certificate.validity().not_before, certificate.validity().not_after);
        Ok(Self {
            common_name: common_name.unwrap_or_default().to_owned(),
            alternatives: names.collect(),
            begins: time(begins.timestamp())?,
            ends: time(ends.timestamp())?,
            cert_pem,
            key_pem,
        })
    }

    /// The certificate, PEM.
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// The private key, PKCS#8 in PEM.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// When it ends.
    pub fn ends(&self) -> Timestamp {
        self.ends
    }

    pub(super) fn begins(&self) -> Timestamp {
        self.begins
    }

    pub(super) fn common_name(&self) -> &str {
        &self.common_name
    }

    pub(super) fn alternatives(&self) -> &BTreeSet<String> {
        &self.alternatives
    }
}

/// A name or an address as people write it.
fn text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
