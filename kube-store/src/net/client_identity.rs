//! The identity in a verified TLS client certificate.

use std::sync::Arc;

use x509_parser::prelude::{FromDer, X509Certificate};

/// The Common Name of the client's certificate, if it presented one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClientIdentity(Option<Arc<str>>);

impl ClientIdentity {
    /// Reads the identity from a connection whose TLS handshake has completed.
    pub(crate) fn from_connection(connection: &rustls::ServerConnection) -> Self {
        let leaf = connection.peer_certificates().and_then(|chain| chain.first());
        Self(leaf.and_then(|certificate| common_name(certificate)).map(Arc::from))
    }

    pub(crate) fn name(&self) -> Option<&str> {
        self.0.as_deref().filter(|name| !name.is_empty())
    }
}

/// Returns the Common Name (CN) of a DER certificate; the last one if there are several, as in Go. It does not verify
/// the certificate.
///
/// Requires the `server` feature.
fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?.as_str().ok()?;
    Some(name.to_owned())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, PKCS_ECDSA_P256_SHA256};

    use super::*;

    #[test]
    fn common_name_is_parsed_from_certificate() {
        let certificate_for = |name: &str| {
            let mut params = CertificateParams::new(vec!["other".to_owned()]).unwrap();
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(DnType::OrganizationName, "group");
            params.distinguished_name.push(DnType::CommonName, name);
            params
                .self_signed(&KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap())
                .unwrap()
                .der()
                .to_vec()
        };
        assert_eq!(common_name(&certificate_for("alice")).as_deref(), Some("alice"));
        let Some(cut) = certificate_for("alice").split_last().map(|(_, rest)| rest.to_vec()) else { return };
        assert_eq!(common_name(&cut), None, "it is no certificate");
    }
}
