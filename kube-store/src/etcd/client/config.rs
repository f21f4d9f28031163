//! Configuration of the etcd client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kube_shared_transport::Verifier;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Error, Result};

/// The endpoints and TLS settings of an etcd cluster.
///
/// Requires the `etcd` feature.
#[derive(Clone)]
#[non_exhaustive]
pub struct EtcdConfig {
    /// Client URLs of the members, such as `https://10.0.0.1:2379`. One is used until it stops responding or has no
    /// leader; then the client fails over to the next.
    pub endpoints: Vec<String>,
    /// The CA bundle that verifies the members' certificates, in PEM. Default: the system's root CAs.
    pub ca_pem: Option<String>,
    /// The client certificate and private key, in PEM. Default: none.
    pub identity_pem: Option<(String, String)>,
    /// Timeout for connecting to a member before the next one is tried. Default: 3 s.
    pub connect_timeout: Duration,
    /// Opens the TCP connections, for example through a proxy. Default: they are direct.
    pub dialer: Option<kube_shared_transport::Dialer>,
}

impl EtcdConfig {
    /// Creates a configuration with these endpoints and no certificates.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            ca_pem: None,
            identity_pem: None,
            connect_timeout: Duration::from_secs(3),
            dialer: None,
        }
    }

    /// Builds the TLS client configuration, or returns `None` if no endpoint uses TLS.
    pub(super) fn tls(&self) -> Result<Option<Arc<ClientConfig>>> {
        let uses_tls =
            self.endpoints.iter().any(|url| url.starts_with("https:") || url.starts_with("unixs:"));
        if !uses_tls {
            return Ok(None);
        }

        let verifier = match &self.ca_pem {
            None => Verifier::with_system_roots([]),
            Some(pem) => Verifier::try_new(parse_certificates(pem)?).map_err(tls_config_error)?,
        };
        let builder = verifier.client_config().map_err(tls_config_error)?;
        let mut config = match &self.identity_pem {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(tls_config_error)?;
                builder
                    .with_client_auth_cert(parse_certificates(certificate)?, key)
                    .map_err(tls_config_error)?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Some(Arc::new(config)))
    }
}

fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    let found: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(tls_config_error)?;
    if found.is_empty() { Err(tls_config_error("no certificate found in PEM data")) } else { Ok(found) }
}

fn tls_config_error(error: impl fmt::Display) -> Error {
    Error::Unavailable { reason: format!("invalid etcd TLS configuration: {error}") }
}

impl fmt::Debug for EtcdConfig {
    /// Formats the configuration without the client's private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdConfig").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[tokio::test]
    async fn etcd_client_accepts_trusted_ca_as_server_certificate() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::new(["etcd.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap();

        let config = EtcdConfig { ca_pem: Some(certificate.pem()), ..EtcdConfig::new(["https://etcd.test"]) };
        let server =
            rustls::ServerConfig::builder_with_provider(kube_shared_transport::crypto_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![certificate.into()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))
                .unwrap();

        let (near, far) = tokio::io::duplex(64 << 10);
        let connect =
            TlsConnector::from(config.tls().unwrap().unwrap()).connect("etcd.test".try_into().unwrap(), near);
        tokio::try_join!(connect, TlsAcceptor::from(Arc::new(server)).accept(far)).unwrap();
    }
}
