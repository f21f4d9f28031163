//! TLS for HTTPS probes, without certificate verification: a probe checks that the server responds, not its
//! identity.

use kube_shared_transport::{Stream, Verifier};
use rustls::InvalidMessage::InvalidContentType;

use crate::{Error, Result};

/// Returns `None` if the server does not speak TLS.
pub(super) async fn connect_unverified(stream: Stream, host: &str) -> Result<Option<Stream>> {
    let config = Verifier::insecure().client_config().map_err(|error| Error::Failed(error.to_string()))?;
    let secured = stream.secure(host, config.with_no_client_auth().into()).await;

    secured.map(Some).or_else(|error| match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(InvalidContentType)) => Ok(None),
        _ => Err(Error::Failed(format!("tls: {error}"))),
    })
}
