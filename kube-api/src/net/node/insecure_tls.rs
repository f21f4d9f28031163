//! TLS to pods without certificate verification. The API server has no way to verify a pod's certificate, so
//! proxying to a pod trusts the cluster network.

use std::net::IpAddr;

use kube_shared_transport::{Stream, Verifier};

use crate::net::outbound::client_config_with_verifier;

/// Performs a TLS handshake without verifying the server's certificate.
pub(super) async fn connect(stream: Stream, address: IpAddr) -> std::io::Result<Stream> {
    let config = client_config_with_verifier(Verifier::insecure(), None).map_err(std::io::Error::other)?;
    stream.secure(&address.to_string(), config).await
}
