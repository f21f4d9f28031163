//! The supervisor's listeners, on the host and on the nodes' gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_node::internal::network::Lan;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::task::JoinSet;

use super::nodes::Nodes;
use super::relay::{Listener, Relay};
use super::route::{DNS_PORT, Target};
use crate::BuiltinComponent;
use crate::config::ResolvedCidrs;
use crate::named::plan::GATEWAY;
use crate::named::{ClusterSpec, Endpoint, HostPorts, NamedCluster, Protocol, registry};

/// The port number with which the kernel chooses a free port.
const ANY_PORT: u16 = 0;
/// The gateway's port to which outbound traffic is redirected.
const OUTBOUND_PORT: u16 = 1;
/// The amount added to a port that is taken or only for root, so that 80 becomes 8080.
const PORT_OFFSET: u16 = 8000;
/// The ports above those that Linux gives to outgoing connections, and above the last well-known ones.
const UNCOMMON_PORTS: RangeInclusive<u16> = 62000..=65535;
const UNCOMMON_PORT_ATTEMPTS: usize = 8;
const LOW_PORT_REMEDY: &str =
    "; use a host port above 1023, or lower the sysctl net.ipv4.ip_unprivileged_port_start";

/// A destination in the cluster that gets an address on the host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Forward {
    pub(super) name: String,
    pub(super) protocol: Protocol,
    pub(super) target: Target,
}

pub(super) struct Ports {
    pub(super) api_port: u16,
    nodes: Arc<Nodes>,
    addresses: AddressChoice,
    fixed: Vec<OpenPort>,
    services: Mutex<BTreeMap<Forward, OpenPort>>,
}

/// Chooses addresses on the host. They follow from the cluster's directory, and so stay the same.
struct AddressChoice {
    ports: HostPorts,
    dir: PathBuf,
}

struct OpenPort {
    endpoint: Endpoint,
    relay: JoinSet<io::Result<()>>,
}

/// Returns the address at which nodes reach the registry.
pub(in crate::named) fn registry_endpoint(registry: &str) -> Result<SocketAddr, Failure> {
    Ok((GATEWAY.addr(), registry::port(registry)?).into())
}

impl Ports {
    /// Opens the listeners that last as long as the supervisor.
    pub(super) fn open(cluster: &NamedCluster, nodes: &Arc<Nodes>) -> Result<Self, Failure> {
        let spec = cluster.spec();
        let machine = spec.first_machine()?;
        let addresses = AddressChoice { ports: spec.host_ports, dir: cluster.dir().to_owned() };
        open_gateway(spec, &machine.cidrs(), nodes)?;

        // If any port will do, that of the last start is preferred, which the kubeconfigs have.
        let api_ports = match cluster.record.api_port {
            Some(last_port) if spec.api_port() == ANY_PORT => vec![last_port, ANY_PORT],
            _ => vec![spec.api_port()],
        };
        let api = Forward::tcp(Endpoint::API_SERVER, Target::ApiServer);
        let api = api.open(nodes, spec.api_address.ip(), &api_ports)?;
        let api_port = api.endpoint.address.port();
        let mut fixed = vec![api];

        for node in cluster.nodes() {
            for port in &node.spec.ports {
                let name = format!("{}:{}", node.name, port.node_port);
                let target = Target::Node((node.ip, port.node_port).into());
                let forward = Forward { name, protocol: port.protocol, target };
                fixed.push(forward.open(nodes, port.host.ip(), &[port.host.port()])?);
            }
        }

        let settings = &machine.settings();
        for (name, port) in
            [("HTTP ingress", settings.ingress_http_port), ("HTTPS ingress", settings.ingress_https_port)]
        {
            if settings.has(BuiltinComponent::Ingress) && port != 0 {
                fixed.push(Forward::tcp(name, Target::AnyNode(port)).open_with_fallback(nodes, &addresses)?);
            }
        }
        Ok(Self { api_port, nodes: nodes.clone(), addresses, fixed, services: Mutex::default() })
    }

    pub(super) fn endpoints(&self) -> Vec<Endpoint> {
        self.fixed.iter().chain(self.services.lock().values()).map(|port| port.endpoint.clone()).collect()
    }

    /// Closes the ports of Services that are gone, and then opens the new ones, which may have the same numbers.
    pub(super) async fn sync_services(&self, desired: BTreeSet<Forward>) {
        let stale: Vec<_> =
            self.services.lock().keys().filter(|open| !desired.contains(open)).cloned().collect();
        for forward in stale {
            let Some(mut port) = self.services.lock().remove(&forward) else { continue };
            port.relay.shutdown().await;
        }

        let mut services = self.services.lock();
        for forward in desired {
            if services.contains_key(&forward) {
                continue;
            }
            match forward.open_with_fallback(&self.nodes, &self.addresses) {
                Ok(port) => _ = services.insert(forward, port),
                Err(error) => tracing::warn!("{error}"),
            }
        }
    }
}

impl AddressChoice {
    /// Returns the IP, and the ports to try in order.
    fn candidates(&self, forward: &Forward) -> (Ipv4Addr, Vec<u16>) {
        match self.ports {
            HostPorts::Uncommon => (Ipv4Addr::LOCALHOST, self.uncommon_ports(&forward.name)),
            HostPorts::Standard => self.standard_ports(&forward.target),
        }
    }

    /// Derives one port from each pair of bytes in a hash of the directory and the forward's name.
    fn uncommon_ports(&self, name: &str) -> Vec<u16> {
        let hash = digest(&SHA256, &[self.dir.as_os_str().as_encoded_bytes(), name.as_bytes()].concat());
        let count = UNCOMMON_PORTS.end() - UNCOMMON_PORTS.start() + 1;

        let (pairs, _remainder) = hash.as_ref().as_chunks::<2>();
        let numbers = pairs.iter().map(|pair| u16::from_be_bytes(*pair));
        numbers.take(UNCOMMON_PORT_ATTEMPTS).map(|number| UNCOMMON_PORTS.start() + number % count).collect()
    }

    /// Prefers the target's own port.
    fn standard_ports(&self, target: &Target) -> (Ipv4Addr, Vec<u16>) {
        let own_ip = loopback_address(&self.dir);
        let (ip, port) = match *target {
            Target::Service(SocketAddr::V4(service)) => {
                (load_balancer_address(own_ip, *service.ip()), service.port())
            }
            Target::AnyNode(port) => (own_ip, port),
            _ => (own_ip, ANY_PORT),
        };
        (ip, vec![port, port.saturating_add(PORT_OFFSET)])
    }
}

impl Forward {
    fn tcp(name: &str, target: Target) -> Self {
        Self { name: name.to_owned(), protocol: Protocol::Tcp, target }
    }

    /// Listens on a chosen address, or else on a free port.
    fn open_with_fallback(&self, nodes: &Arc<Nodes>, addresses: &AddressChoice) -> Result<OpenPort, Failure> {
        let (ip, mut ports) = addresses.candidates(self);
        ports.push(ANY_PORT);
        self.open(nodes, ip.into(), &ports)
    }

    /// Listens on the first of `ports` that is available.
    fn open(&self, nodes: &Arc<Nodes>, ip: IpAddr, ports: &[u16]) -> Result<OpenPort, Failure> {
        let listener = self.bind_first(ip, ports)?;
        let Self { name, protocol, target } = self.clone();
        let endpoint = Endpoint { name, protocol, address: listener.address()? };

        let mut relay = JoinSet::new();
        relay.spawn(Relay { nodes: nodes.clone(), target }.serve(listener));
        Ok(OpenPort { endpoint, relay })
    }

    /// Tries `ports` in order. If none is available, the error is that of the last.
    fn bind_first(&self, ip: IpAddr, ports: &[u16]) -> Result<Listener, Failure> {
        let mut last_error = Failure::from("no port to listen on");
        for port in ports {
            let address = SocketAddr::new(ip, *port);
            let error = match Listener::bind(self.protocol, address) {
                Ok(listener) => return Ok(listener),
                Err(error) => error,
            };

            let remedy = if error.kind() == io::ErrorKind::PermissionDenied { LOW_PORT_REMEDY } else { "" };
            last_error = format!("listen on {address} for {}: {error}{remedy}", self.name).into();
        }
        Err(last_error)
    }
}

/// Opens the listeners through which nodes reach DNS, the registry and everything outside the cluster.
fn open_gateway(spec: &ClusterSpec, ranges: &ResolvedCidrs, nodes: &Arc<Nodes>) -> Result<(), Failure> {
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        open_gateway_port(nodes, protocol, DNS_PORT, Target::Resolver)?;
        open_gateway_port(nodes, protocol, OUTBOUND_PORT, Target::Outbound)?;
    }
    if let Some(name) = &spec.registry {
        open_gateway_port(nodes, Protocol::Tcp, registry::port(name)?, Target::Host(name.clone()))?;
    }
    Ok(nodes.lan.redirect_outbound(OUTBOUND_PORT, &ranges.primary().into_values())?)
}

fn open_gateway_port(nodes: &Arc<Nodes>, protocol: Protocol, port: u16, target: Target) -> io::Result<()> {
    let address = SocketAddr::from((GATEWAY.addr(), port));
    let listener = Lan::run_in(&nodes.lan.namespace(), || Listener::bind(protocol, address))?;
    tokio::spawn(Relay { nodes: nodes.clone(), target }.serve(listener));
    Ok(())
}

/// Derives the cluster's address in 127.0.0.0/8 from its directory, so that it stays the same.
fn loopback_address(dir: &Path) -> Ipv4Addr {
    let hash = digest(&SHA256, dir.as_os_str().as_encoded_bytes());
    let [high, low] = hash.as_ref().first_chunk().copied().unwrap_or_default();

    // The range 1..=254 keeps the address out of 127.0.0.0/16, which has the host's usual ones.
    let second_octet = high % 254 + 1;
    // An even octet leaves the next /24 to the cluster's load balancers.
    let third_octet = low & !1;
    Ipv4Addr::new(127, second_octet, third_octet, 1)
}

/// Returns a load balancer's address on the host. It keeps its last octet, in the /24 after the cluster's.
fn load_balancer_address(cluster: Ipv4Addr, load_balancer: Ipv4Addr) -> Ipv4Addr {
    let [first, second, third, _] = cluster.octets();
    let [.., last] = load_balancer.octets();
    Ipv4Addr::new(first, second, third | 1, last)
}
