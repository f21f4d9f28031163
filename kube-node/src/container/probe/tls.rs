//! TLS for HTTPS probes, without certificate verification: a probe checks that the server responds, not its
//! identity.

use kube_shared_transport::{Stream, Verifier};
use rustls::InvalidMessage::InvalidContentType;

use crate::{Error, Result};

/// Returns `None` if the server does not speak TLS.
pub(super) async fn connect_unverified(stream: Stream, host: &str) -> Result<Option<Stream>> {
    let config = Verifier::insecure().client_config().map_err(|error| Error::Failed(error.to_string()))?;

    match stream.secure(host, config.with_no_client_auth().into()).await {
        Ok(secured) => Ok(Some(secured)),
        Err(error) if is_not_tls(&error) => Ok(None),
        Err(error) => Err(Error::Failed(format!("tls: {error}"))),
    }
}

/// Returns whether a handshake failed because the server's answer was no TLS record.
fn is_not_tls(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    matches!(cause, Some(rustls::Error::InvalidMessage(InvalidContentType)))
}
