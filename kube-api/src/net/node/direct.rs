use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use tokio::net::TcpStream;

use super::{Connection, NodeAddress, NodeConnector, insecure_tls};

/// The timeout for connecting to a pod or Service. It is short because a client is waiting for the result.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connector that dials pods and Services over TCP, but cannot connect to kubelets.
#[derive(Debug)]
pub(crate) struct DirectConnector;

#[async_trait]
impl NodeConnector for DirectConnector {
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
            Ok(Box::new(insecure_tls::connect(stream, address.ip()).await?))
        };
        tokio::time::timeout(CONNECT_TIMEOUT, dialled).await?
    }
}
