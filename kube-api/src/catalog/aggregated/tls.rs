//! TLS client configuration for extension API servers: server verification and the proxy client certificate.

use std::sync::Arc;

use kube_api_pki::pki::Identity;
use kube_api_schema::object::text;
use kube_shared_transport::Verifier;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;

use crate::net::outbound::bundle_verifier;

/// Builds the TLS configuration from an `APIService` spec. The error text is returned to clients of that API.
pub(crate) fn config(spec: &Value, identity: Option<&Identity>) -> Result<Arc<ClientConfig>, String> {
    let is_insecure = spec.get("insecureSkipTLSVerify") == Some(&Value::Bool(true));
    let verifier = if is_insecure {
        Verifier::insecure()
    } else {
        bundle_verifier(text(spec, "/caBundle")).map_err(|error| error.to_string())?
    };
    let builder = verifier.client_config().map_err(|error| error.to_string())?;
    let Some(identity) = identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| format!("the proxy client certificate: {error}"))?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes());
    let key = key.map_err(|error| format!("the proxy client key: {error}"))?;
    let config = builder.with_client_auth_cert(chain, key).map_err(|error| error.to_string())?;
    Ok(Arc::new(config))
}
