//! TLS connections to endpoints. As in ingress-nginx, their certificates are not verified, since pods rarely
//! have a verifiable one.

use std::sync::Arc;

use kube_api_dial::Verifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::BoxError;

/// Performs the TLS handshake with an endpoint. An empty `name` sends no SNI.
pub(super) async fn connect(
    stream: TcpStream,
    name: &str,
    is_http2: bool,
) -> Result<TlsStream<TcpStream>, BoxError> {
    let mut config = Verifier::insecure().client_config()?.with_no_client_auth();
    config.alpn_protocols = vec![if is_http2 { "h2" } else { "http/1.1" }.into()];
    let address = stream.peer_addr()?.ip();
    let name = ServerName::try_from(name.to_owned()).unwrap_or_else(|_| address.into());
    Ok(TlsConnector::from(Arc::new(config)).connect(name, stream).await?)
}
