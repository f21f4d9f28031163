use x509_parser::prelude::{FromDer, X509Certificate};

/// A request extension with the subject of the verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The subject's common name, which is the Kubernetes user name.
    pub common_name: String,
    /// The subject's organizations, which are the user's Kubernetes groups.
    pub organizations: Vec<String>,
}

/// A request extension with the expiry and the credential ID of the client certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertificateInfo {
    /// The certificate's expiry, in seconds since the Unix epoch.
    pub(crate) not_after: i64,
    /// The credential ID, which distinguishes a user's certificates in the audit log.
    pub(crate) id: std::sync::Arc<str>,
}

impl CertificateInfo {
    pub(super) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let digest = ring::digest::digest(&ring::digest::SHA256, der);
        Some(Self {
            not_after: certificate.validity().not_after.timestamp(),
            id: format!("X509SHA256={}", hex::encode(digest)).into(),
        })
    }
}

/// A request extension with the subject of a front proxy's certificate. The proxy itself is not a user.
#[derive(Clone, Debug)]
pub(crate) struct FrontProxyCertificate(pub(crate) ClientCertificate);

impl ClientCertificate {
    /// Parses a DER certificate. Returns `None` if it is malformed or has no common name.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let subject = certificate.subject();
        let common_name = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
        let organizations =
            subject.iter_organization().filter_map(|o| o.as_str().ok().map(str::to_owned)).collect();
        Some(Self { common_name, organizations })
    }
}
