//! TLS to pods without certificate verification. The API server has no way to verify a pod's certificate, so
//! proxying to a pod trusts the cluster network.

use std::net::IpAddr;

use kube_api_dial::Verifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::net::outbound::client_config_with_verifier;

/// Performs a TLS handshake without verifying the server's certificate.
pub(super) async fn connect(stream: TcpStream, address: IpAddr) -> std::io::Result<TlsStream<TcpStream>> {
    let config = client_config_with_verifier(Verifier::insecure(), None).map_err(std::io::Error::other)?;
    TlsConnector::from(config).connect(ServerName::IpAddress(address.into()), stream).await
}
