//! The request extensions that describe a connection's client certificate.

use std::sync::Arc;

use jiff::Timestamp;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The subject attribute that holds a user's UID.
const UID_OID: &str = "1.3.6.1.4.1.57683.2";

/// A request extension with the subject of the verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The subject's common name, which is the Kubernetes user name.
    pub common_name: String,
    /// The subject's organizations, which are the user's Kubernetes groups.
    pub organizations: Vec<String>,
}

impl ClientCertificate {
    /// Parses a DER certificate. Returns `None` if it is malformed or has no common name.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let certificate = parse_x509(der)?;
        let subject = certificate.subject();

        // An attribute that is not a string cannot name a user or a group.
        let common_name = subject.iter_common_name().next()?.as_str().ok()?;
        let organizations = subject.iter_organization().filter_map(|attribute| attribute.as_str().ok());
        Some(Self {
            common_name: common_name.to_owned(),
            organizations: organizations.map(str::to_owned).collect(),
        })
    }
}

/// A request extension with the subject of a front proxy's certificate. The proxy itself is not a user.
#[derive(Clone, Debug)]
pub(crate) struct FrontProxyCertificate(pub(crate) ClientCertificate);

/// A request extension with the expiry, credential ID and user UID of the client certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertificateInfo {
    /// The expiry, in seconds since the Unix epoch. A [`Timestamp`] cannot hold the last second of the year 9999,
    /// which RFC 5280 assigns to certificates that do not expire.
    not_after: i64,
    /// The credential ID, which distinguishes a user's certificates in the audit log.
    pub(crate) id: Arc<str>,
    /// The user's UID, if the subject has one.
    pub(crate) uid: Result<Option<String>, InvalidUidError>,
}

/// The reason why the UID in a certificate's subject cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidUidError {
    #[error("the subject has several UIDs")]
    Several,
    #[error("the subject's UID is not a string")]
    NotAString,
    #[error("the subject's UID is empty")]
    Empty,
}

impl CertificateInfo {
    /// Parses a DER certificate. Returns `None` if it is malformed.
    pub(super) fn from_der(der: &[u8]) -> Option<Self> {
        let certificate = parse_x509(der)?;
        let digest = ring::digest::digest(&ring::digest::SHA256, der);
        Some(Self {
            not_after: certificate.validity().not_after.timestamp(),
            id: format!("X509SHA256={}", hex::encode(digest)).into(),
            uid: user_uid(&certificate),
        })
    }

    /// Returns the seconds until the certificate expires, which are negative once it has expired.
    pub(crate) fn remaining_seconds(&self, now: Timestamp) -> i64 {
        self.not_after - now.as_second()
    }
}

fn parse_x509(der: &[u8]) -> Option<X509Certificate<'_>> {
    match X509Certificate::from_der(der) {
        Ok((_, certificate)) => Some(certificate),
        Err(error) => {
            tracing::debug!(%error, "ignoring a client certificate that cannot be parsed");
            None
        }
    }
}

fn user_uid(certificate: &X509Certificate<'_>) -> Result<Option<String>, InvalidUidError> {
    let attributes = certificate.subject().iter_attributes();
    let mut uids = attributes.filter(|attribute| attribute.attr_type().to_id_string() == UID_OID);
    let Some(attribute) = uids.next() else { return Ok(None) };
    if uids.next().is_some() {
        return Err(InvalidUidError::Several);
    }

    let Ok(uid) = attribute.as_str() else { return Err(InvalidUidError::NotAString) };
    if uid.is_empty() {
        return Err(InvalidUidError::Empty);
    }
    Ok(Some(uid.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_certificate_subject_gives_user_uid() {
        let cases = [
            (None, Ok(None)),
            (Some("42"), Ok(Some("42".to_owned()))),
            (Some(""), Err(InvalidUidError::Empty)),
        ];
        for (given, expected) in cases {
            let mut params = rcgen::CertificateParams::default();
            if let Some(uid) = given {
                let oid = rcgen::DnType::CustomDnType(vec![1, 3, 6, 1, 4, 1, 57683, 2]);
                params.distinguished_name.push(oid, uid);
            }
            let certificate = params
                .self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap();
            assert_eq!(CertificateInfo::from_der(certificate.der()).unwrap().uid, expected);
        }
    }
}
