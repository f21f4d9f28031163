//! The flags for forwarding requests to peer API servers.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use kube_api::{Builder, PeerProxyConfig};
use kube_cluster_compose::Failure;

use crate::flags::files::read_text;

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
    /// Enables the peer proxy on the builder, if `--peer-ca-file` is set.
    pub(super) fn apply(&self, builder: Builder) -> Result<Builder, Failure> {
        let Some(path) = &self.ca_file else { return Ok(builder) };

        let mut config = PeerProxyConfig::new(read_text(path)?);
        if let (Some(ip), Some(port)) = (self.peer_advertise_ip, self.peer_advertise_port) {
            config.advertise_address = Some(SocketAddr::new(ip, port));
        }
        Ok(builder.peer_proxy(config))
    }
}
