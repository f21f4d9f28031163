//! The certificate that both proxies serve.

use std::sync::Arc;

use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};

use super::HOST;
use crate::Failure;

/// A self-signed P-256 certificate for [`HOST`].
pub(super) struct ServerCertificate {
    pub(super) cert_pem: String,
    pub(super) key_pem: String,
    der: CertificateDer<'static>,
}

impl ServerCertificate {
    pub(super) fn generate() -> Result<Self, Failure> {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed([HOST.to_owned()])?;
        Ok(Self { cert_pem: cert.pem(), key_pem: signing_key.serialize_pem(), der: cert.der().clone() })
    }

    /// Returns the configuration of a TLS 1.3 client that trusts the certificate and offers only `alpn`.
    pub(super) fn client_config(&self, alpn: &str) -> Result<Arc<ClientConfig>, Failure> {
        let mut roots = RootCertStore::empty();
        roots.add(self.der.clone())?;
        let builder = ClientConfig::builder_with_provider(Arc::new(kube_shared_transport::crypto_provider()));
        let builder = builder.with_protocol_versions(&[&rustls::version::TLS13])?;
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![alpn.into()];
        Ok(Arc::new(config))
    }
}
