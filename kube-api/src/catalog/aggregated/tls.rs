//! TLS client configuration for extension API servers: server verification and the proxy client certificate.

use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_api_schema::object::text;
use kube_shared_transport::Verifier;
use rustls::ClientConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;

use crate::net::outbound::{ClientTlsError, bundle_verifier};
use crate::net::serve::IdentityFiles;

/// The client certificate that makes an extension API server or a peer trust the `X-Remote-*` headers.
#[derive(Debug, Clone)]
pub(crate) enum ProxyClientCertificate {
    Fixed(Identity),
    /// Files that may be rotated while the server runs.
    Files(Arc<IdentityFiles>),
}

/// The CA bundle of an `APIService` or the proxy client certificate is unusable. The message is returned to
/// clients of that API.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsConfigError {
    #[error(transparent)]
    CaBundle(#[from] ClientTlsError),
    #[error("the proxy client certificate: {0}")]
    ClientCertificate(pem::Error),
    #[error("the proxy client key: {0}")]
    ClientKey(pem::Error),
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// Builds the TLS configuration from an `APIService` spec.
pub(super) fn config(
    spec: &Value,
    certificate: Option<&ProxyClientCertificate>,
) -> Result<Arc<ClientConfig>, TlsConfigError> {
    let verifier = if spec["insecureSkipTLSVerify"] == true {
        Verifier::insecure()
    } else {
        bundle_verifier(text(spec, "/caBundle"))?
    };
    let builder = verifier.client_config()?;

    match certificate {
        None => Ok(Arc::new(builder.with_no_client_auth())),
        Some(ProxyClientCertificate::Files(files)) => {
            Ok(files.apply_to_client_config(builder.with_no_client_auth()))
        }
        Some(ProxyClientCertificate::Fixed(identity)) => {
            let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes())
                .collect::<Result<Vec<_>, _>>()
                .map_err(TlsConfigError::ClientCertificate)?;
            let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
                .map_err(TlsConfigError::ClientKey)?;
            Ok(Arc::new(builder.with_client_auth_cert(chain, key)?))
        }
    }
}
