//! TLS to pods. Their certificates say nothing that this server could check: who passes a request on to a pod trusts the network to it.

use std::net::IpAddr;

use kube_api_dial::Verifier;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::net::outbound::config_with;

/// Encrypts a connection to whoever answers at this address.
pub(super) async fn encrypt(stream: TcpStream, address: IpAddr) -> std::io::Result<TlsStream<TcpStream>> {
    let config = config_with(Verifier::insecure(), None).map_err(std::io::Error::other)?;
    TlsConnector::from(config).connect(ServerName::IpAddress(address.into()), stream).await
}
