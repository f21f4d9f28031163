//! Offers a registry of the host's loopback at the same address in a node.

use std::io;
use std::net::SocketAddr;

use kube_cluster_compose::Failure;
use tokio::net::TcpListener;

use crate::host::tcp_relay;
use crate::named::{registry, supervisor};

const MAX_CONNECTIONS: usize = 256;

/// Relays for as long as this process runs. Does nothing for a registry at another address.
pub(super) fn start(name: &str) -> Result<(), Failure> {
    let Some(address) = registry::loopback_address(name) else { return Ok(()) };
    let gateway = supervisor::registry_endpoint(name)?;

    match listen(address) {
        Ok(listener) => _ = tokio::spawn(tcp_relay::serve(listener, gateway, MAX_CONNECTIONS)),
        Err(error) => tracing::warn!(%error, %address, "failed to listen for pulls from the host's registry"),
    }
    Ok(())
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}
