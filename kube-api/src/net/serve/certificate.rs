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

/// A request extension with the expiry, credential ID and user UID of the client certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertificateInfo {
    /// The certificate's expiry, in seconds since the Unix epoch.
    pub(crate) not_after: i64,
    /// The credential ID, which distinguishes a user's certificates in the audit log.
    pub(crate) id: std::sync::Arc<str>,
    /// The user's UID; empty if the subject has none. `None` if it has several, or an empty or unreadable one.
    pub(crate) uid: Option<String>,
}

impl CertificateInfo {
    pub(super) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let digest = ring::digest::digest(&ring::digest::SHA256, der);
        Some(Self {
            not_after: certificate.validity().not_after.timestamp(),
            id: format!("X509SHA256={}", hex::encode(digest)).into(),
            uid: user_uid(&certificate),
        })
    }
}

fn user_uid(certificate: &X509Certificate<'_>) -> Option<String> {
    let mut uids =
        certificate.subject().iter_attributes().filter(|it| it.attr_type().to_id_string() == UID_OID);
    match (uids.next(), uids.next()) {
        (None, _) => Some(String::new()),
        (Some(uid), None) => uid.as_str().ok().filter(|uid| !uid.is_empty()).map(str::to_owned),
        (Some(_), Some(_)) => None,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_certificate_subject_gives_user_uid() {
        for (given, expected) in [(None, Some("")), (Some("42"), Some("42")), (Some(""), None)] {
            let mut params = rcgen::CertificateParams::default();
            if let Some(uid) = given {
                let oid = rcgen::DnType::CustomDnType(vec![1, 3, 6, 1, 4, 1, 57683, 2]);
                params.distinguished_name.push(oid, uid);
            }
            let certificate = params
                .self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap();
            assert_eq!(CertificateInfo::from_der(certificate.der()).unwrap().uid.as_deref(), expected);
        }
    }
}
