use std::io;

use async_trait::async_trait;

use super::NodeTunnels;
use crate::net::node::{Connection, NodeConnector, Target};

/// Connects to kubelets through their tunnels, with the credentials of another connector.
#[derive(Debug)]
pub(crate) struct TunnelConnector<'a> {
    pub(crate) tunnels: &'a NodeTunnels,
    pub(crate) tls: &'a dyn NodeConnector,
}

#[async_trait]
impl NodeConnector for TunnelConnector<'_> {
    async fn connect(&self, target: Target) -> io::Result<Box<dyn Connection>> {
        let Target::Kubelet { node, verify } = target else { return Err(target.unsupported()) };
        let stream = self.tunnels.open(&node.name).await?;
        self.tls.connect(Target::Tunnel { node: node.name, verify, stream }).await
    }
}
