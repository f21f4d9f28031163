use std::time::Duration;

use async_trait::async_trait;
use kube_shared_transport::Stream;

use super::{Connection, NodeConnector, Target, insecure_tls};
use crate::net::egress::EgressType;

/// The timeout for connecting to a pod or Service. It is short because a client is waiting for the result.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A connector that dials pods and Services over TCP, through the egress proxy of a network if it has one.
/// It cannot connect to kubelets.
#[derive(Debug)]
pub(crate) struct TcpConnector(pub(crate) EgressType);

impl TcpConnector {
    pub(super) async fn open(&self, host: &str, port: u16) -> std::io::Result<Stream> {
        match self.0.dialer() {
            Some(dialer) => dialer.dial(host, port).await,
            None => kube_shared_transport::connect((host, port)).await.map(Stream::new),
        }
    }
}

#[async_trait]
impl NodeConnector for TcpConnector {
    async fn connect(&self, target: Target) -> std::io::Result<Box<dyn Connection>> {
        let Target::Address { address, tls } = target else { return Err(target.unsupported()) };
        let dialled = async {
            let stream = self.open(&address.ip().to_string(), address.port()).await?;
            if !tls {
                return Ok::<Box<dyn Connection>, std::io::Error>(Box::new(stream));
            }
            Ok(Box::new(insecure_tls::connect(stream, address.ip()).await?))
        };
        tokio::time::timeout(CONNECT_TIMEOUT, dialled).await?
    }
}
