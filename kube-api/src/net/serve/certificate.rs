use x509_parser::prelude::{FromDer, X509Certificate};

/// Who a verified client certificate says the client is: a request extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The subject's common name: Kubernetes' user name.
    pub common_name: String,
    /// The subject's organizations: Kubernetes' groups.
    pub organizations: Vec<String>,
}

/// What else is known of the client's certificate: a request extension.
#[derive(Clone, Debug)]
pub(crate) struct Credential {
    /// When it ends, in seconds since 1970.
    pub(crate) end: i64,
    /// What tells it from other certificates of its user in an audit log.
    pub(crate) id: std::sync::Arc<str>,
}

impl Credential {
    pub(super) fn of(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let digest = ring::digest::digest(&ring::digest::SHA256, der);
        let digits: Vec<String> = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        Some(Self {
            end: certificate.validity().not_after.timestamp(),
            id: format!("X509SHA256={}", digits.concat()).into(),
        })
    }
}

/// Who the certificate of a front proxy says it is, which is nobody itself: a request extension.
#[derive(Clone, Debug)]
pub(crate) struct FrontProxy(pub(crate) ClientCertificate);

impl ClientCertificate {
    /// Reads a certificate, DER; `None` if it is malformed or has no common name.
    pub fn parse(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let subject = certificate.subject();
        let common_name = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
        let organizations =
            subject.iter_organization().filter_map(|o| o.as_str().ok().map(str::to_owned)).collect();
        Some(Self { common_name, organizations })
    }
}
