//! The flags for forwarding requests to peer API servers.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use kube_api::{Builder, PeerProxyConfig};
use kube_cluster_compose::Failure;

#[derive(Args)]
pub(super) struct PeerFlags {
    /// The CAs of the other API servers' serving certificates. If set, a request for a resource that only another
    /// server has is forwarded to it. Needs the proxy client certificate.
    #[arg(id = "peer_ca_file", long = "peer-ca-file", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The IP address at which other API servers reach this one [default: --advertise-address].
    #[arg(long, requires = "peer_advertise_port", value_name = "IP")]
    peer_advertise_ip: Option<IpAddr>,
    /// The port for --peer-advertise-ip [default: --secure-port].
    #[arg(long, requires = "peer_advertise_ip", value_name = "PORT")]
    peer_advertise_port: Option<u16>,
}

impl PeerFlags {
    pub(super) fn apply(&self, builder: Builder) -> Result<Builder, Failure> {
        let Some(path) = &self.ca_file else { return Ok(builder) };
        let ca_pem =
            kube_shared_base::text::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut config = PeerProxyConfig::new(ca_pem);
        config.advertise_address = self.peer_advertise_ip.zip(self.peer_advertise_port).map(SocketAddr::from);
        Ok(builder.peer_proxy(config))
    }
}
