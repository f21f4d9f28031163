use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use jiff::Timestamp;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::{Error, Result};

/// A node's X.509 certificate and its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeCertificate {
    cert_pem: String,
    key_pem: String,
    common_name: String,
    /// The subject alternative names: DNS names and IP addresses.
    subject_alt_names: BTreeSet<String>,
    not_before: Timestamp,
    not_after: Timestamp,
}

impl fmt::Debug for NodeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("NodeCertificate");
        debug
            .field("common_name", &self.common_name)
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

impl NodeCertificate {
    /// Parses a PEM certificate, which may be followed by its CA chain, and pairs it with a PEM PKCS#8 private key.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if `cert_pem` holds no valid certificate.
    pub fn new(cert_pem: impl Into<String>, key_pem: impl Into<String>) -> Result<Self> {
        let cert_pem = cert_pem.into();
        let key_pem = key_pem.into();

        let (_, pem) = x509_parser::pem::parse_x509_pem(cert_pem.as_bytes()).map_err(|_| invalid_pem())?;
        let (_, certificate) = X509Certificate::from_der(&pem.contents).map_err(|_| invalid_pem())?;

        // Missing or malformed names are not an error: such a certificate just does not match the node.
        let common_name = certificate.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
        let subject_alt_names = match certificate.subject_alternative_name() {
            Ok(Some(names)) => names.value.general_names.iter().filter_map(format_san).collect(),
            Ok(None) | Err(_) => BTreeSet::new(),
        };

        let validity = certificate.validity();
        Ok(Self {
            common_name: common_name.unwrap_or_default().to_owned(),
            subject_alt_names,
            not_before: Timestamp::from_second(validity.not_before.timestamp()).map_err(|_| invalid_pem())?,
            not_after: Timestamp::from_second(validity.not_after.timestamp()).map_err(|_| invalid_pem())?,
            cert_pem,
            key_pem,
        })
    }

    /// Returns the certificate in PEM format.
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// Returns the PKCS#8 private key in PEM format.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Returns the time at which the certificate expires.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    pub(super) fn not_before(&self) -> Timestamp {
        self.not_before
    }

    pub(super) fn common_name(&self) -> &str {
        &self.common_name
    }

    pub(super) fn subject_alt_names(&self) -> &BTreeSet<String> {
        &self.subject_alt_names
    }
}

/// Returns the error for text that cannot be parsed as a certificate.
pub(super) fn invalid_pem() -> Error {
    Error::Invalid("not a PEM certificate".to_owned())
}

/// Formats a subject alternative name that is a DNS name or an IP address.
fn format_san(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) if let Ok(v4) = <[u8; 4]>::try_from(*bytes) => {
            Some(IpAddr::from(v4).to_string())
        }
        GeneralName::IPAddress(bytes) if let Ok(v6) = <[u8; 16]>::try_from(*bytes) => {
            Some(IpAddr::from(v6).to_string())
        }
        _ => None,
    }
}
