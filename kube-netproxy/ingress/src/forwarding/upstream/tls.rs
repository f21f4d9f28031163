//! TLS connections to endpoints. As in ingress-nginx, their certificates are not verified by default, since
//! pods rarely have a verifiable one.

use std::sync::Arc;

use kube_shared_transport::Verifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::BoxError;
use crate::backends::backend::TlsServerName;
use crate::backends::validation::ServerValidation;

/// Performs the TLS handshake with an endpoint.
pub(super) async fn connect(
    stream: TcpStream,
    name: &TlsServerName,
    validation: Option<&Arc<ServerValidation>>,
    alpn: Option<&str>,
) -> Result<TlsStream<TcpStream>, BoxError> {
    let mut config = Verifier::insecure().client_config()?.with_no_client_auth();
    if let Some(validation) = validation {
        config.dangerous().set_certificate_verifier(validation.clone());
    }
    if let Some(protocol) = alpn {
        config.alpn_protocols = vec![protocol.into()];
    }

    // rustls sends no SNI for an IP address.
    let address = stream.peer_addr()?.ip();
    let name = match name.host() {
        Some(host) => ServerName::try_from(host.to_owned()).unwrap_or_else(|_| address.into()),
        None => address.into(),
    };
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}
