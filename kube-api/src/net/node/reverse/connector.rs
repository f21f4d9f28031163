use std::{fmt, io};

use async_trait::async_trait;

use super::NodeTunnels;
use crate::net::node::{Connection, NodeAddress, NodeConnector};

/// A stream through a tunnel to a kubelet's port, before TLS.
#[non_exhaustive]
pub struct TunnelStream {
    /// The authenticated name of the node.
    pub node: String,
    /// Whether to verify the kubelet's certificate. False for `insecureSkipTLSVerifyBackend`.
    pub verify: bool,
    /// The stream's bytes.
    pub io: Box<dyn Connection>,
}

impl fmt::Debug for TunnelStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TunnelStream").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Connects to kubelets through their tunnels, with the credentials of another connector.
#[derive(Debug)]
pub(crate) struct TunnelConnector<'a> {
    pub(crate) tunnels: &'a NodeTunnels,
    pub(crate) tls: &'a dyn NodeConnector,
}

impl TunnelConnector<'_> {
    async fn open(&self, node: &NodeAddress) -> io::Result<TunnelStream> {
        let io = self.tunnels.open(&node.name).await?;
        Ok(TunnelStream { node: node.name.clone(), verify: true, io })
    }
}

#[async_trait]
impl NodeConnector for TunnelConnector<'_> {
    async fn connect(&self, node: &NodeAddress) -> io::Result<Box<dyn Connection>> {
        self.tls.connect_over(self.open(node).await?).await
    }

    async fn connect_unverified(&self, node: &NodeAddress) -> io::Result<Box<dyn Connection>> {
        self.tls.connect_over(TunnelStream { verify: false, ..self.open(node).await? }).await
    }
}
