use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use tokio::net::TcpStream;

use super::{Connection, NodeAddress, NodeConnector, unchecked};

/// How long a pod or Service may take to accept a connection: somebody is waiting to hear of it.
const PATIENCE: Duration = Duration::from_secs(10);

/// Reaches what runs in the cluster over TCP, and no agents of nodes.
#[derive(Debug)]
pub(crate) struct Direct;

#[async_trait]
impl NodeConnector for Direct {
    async fn connect(&self, node: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        Err(std::io::Error::other(format!("no node connector is configured to reach the kubelet at {node}")))
    }

    async fn dial(&self, address: SocketAddr, tls: bool) -> std::io::Result<Box<dyn Connection>> {
        let dialled = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            if !tls {
                return Ok::<Box<dyn Connection>, std::io::Error>(Box::new(stream));
            }
            Ok(Box::new(unchecked::encrypt(stream, address.ip()).await?))
        };
        tokio::time::timeout(PATIENCE, dialled).await?
    }
}
