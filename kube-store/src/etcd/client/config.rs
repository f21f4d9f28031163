//! Configuration of the etcd client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};

use crate::{Error, Result};

/// The endpoints and TLS settings of an etcd cluster.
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
    pub dialer: Option<kube_api_dial::Dialer>,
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
        let uses_tls = |url: &String| url.starts_with("https:") || url.starts_with("unixs:");
        if !self.endpoints.iter().any(uses_tls) {
            return Ok(None);
        }
        let provider = Arc::new(kube_store_jwt::crypto_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(tls_config_error)?.with_root_certificates(self.root_store()?);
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

    fn root_store(&self) -> Result<RootCertStore> {
        let mut roots = RootCertStore::empty();
        match &self.ca_pem {
            None => _ = roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs),
            Some(pem) => {
                for certificate in parse_certificates(pem)? {
                    roots.add(certificate).map_err(tls_config_error)?;
                }
            }
        }
        Ok(roots)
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
