//! Decides where a relayed connection goes, and opens it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use kube_node::internal::network::Lan;
use kube_node_host::resolv;
use tokio::net::{TcpSocket, TcpStream, UdpSocket};

use super::nodes::Nodes;
use crate::named::NodeRole;
use crate::named::plan::GATEWAY;

pub(super) const DNS_PORT: u16 = 53;
const API_PORT: u16 = 6443;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The destination of a listener's connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    ApiServer,
    /// A port on any node that accepts the connection.
    AnyNode(u16),
    Node(SocketAddr),
    /// An address that only a node's kube-proxy knows.
    Service(SocketAddr),
    /// `HOST:PORT`, as the host resolves it.
    Host(String),
    /// The host's name servers.
    Resolver,
    /// The address outside the cluster that the client had connected to.
    Outbound,
}

/// The addresses to try in order, and the network namespace to connect from, if that is not the host's.
pub(super) struct Route {
    namespace: Option<PathBuf>,
    pub(super) addresses: Vec<SocketAddr>,
}

impl Target {
    pub(super) async fn route(
        &self,
        nodes: &Nodes,
        original_destination: impl Future<Output = io::Result<SocketAddr>>,
    ) -> io::Result<Route> {
        let from_gateway = |addresses| Route { namespace: Some(nodes.lan.namespace()), addresses };
        let from_host = |addresses| Route { namespace: None, addresses };

        Ok(match self {
            Self::ApiServer => {
                let servers = nodes.running().filter(|node| node.role() == NodeRole::ControlPlane);
                from_gateway(servers.map(|node| (node.ip, API_PORT).into()).collect())
            }
            Self::AnyNode(port) => {
                from_gateway(nodes.running().map(|node| (node.ip, *port).into()).collect())
            }
            Self::Node(address) => from_gateway(vec![*address]),
            Self::Service(address) => {
                let init =
                    nodes.running().find_map(|node| node.init().ok()?).ok_or(ErrorKind::HostUnreachable)?;
                Route { namespace: Some(init.proc_dir().join("ns/net")), addresses: vec![*address] }
            }
            Self::Host(name) => from_host(tokio::net::lookup_host(name).await?.collect()),
            Self::Resolver => from_host(name_servers()),
            Self::Outbound => {
                let destination = original_destination.await?;
                if !is_routable(destination.ip()) {
                    return Err(ErrorKind::HostUnreachable.into());
                }
                from_host(vec![destination])
            }
        })
    }
}

impl Route {
    /// Connects to the first of the addresses that accepts.
    pub(super) async fn connect_tcp(&self) -> io::Result<TcpStream> {
        let connect =
            kube_shared_transport::connect_with(self.addresses.clone(), |address| self.dial(address));
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await?
    }

    async fn dial(&self, address: SocketAddr) -> io::Result<TcpStream> {
        let socket = self.open(if address.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 })?;
        socket.connect(address).await
    }

    pub(super) fn connect_udp(&self, address: SocketAddr) -> io::Result<UdpSocket> {
        let any: IpAddr =
            if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = self.open(|| std::net::UdpSocket::bind((any, 0)))?;

        socket.connect(address)?;
        socket.set_nonblocking(true)?;
        UdpSocket::from_std(socket)
    }

    fn open<T: Send>(&self, socket: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        match &self.namespace {
            Some(namespace) => Lan::run_in(namespace, socket),
            None => socket(),
        }
    }
}

fn name_servers() -> Vec<SocketAddr> {
    let servers = resolv::read("/etc/resolv.conf".as_ref()).servers;
    servers.iter().filter_map(|server| Some(SocketAddr::new(server.parse().ok()?, DNS_PORT))).collect()
}

/// Whether a router would forward a packet to `ip`. This keeps pods from the host's loopback and link-local services.
fn is_routable(ip: IpAddr) -> bool {
    let IpAddr::V4(ip) = ip else { return false };
    let is_local = ip.is_unspecified() || ip.is_loopback() || ip.is_link_local() || GATEWAY.contains(&ip);
    !is_local && !ip.is_multicast() && !ip.is_broadcast()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_cluster_relays_only_routable_destinations() {
        assert!(is_routable([192, 0, 2, 1].into()));
        for ip in ["0.0.0.0", "127.0.0.53", "169.254.0.1", "198.19.0.1", "224.0.0.251", "::1"] {
            assert!(!is_routable(ip.parse().unwrap()), "{ip}");
        }
    }
}
