//! Cluster DNS: a per-node DNS server behind the Service `kube-system/kube-dns`.

mod endpoints;
mod rbac;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use futures::FutureExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::Client;
use kube::api::ObjectMeta;
use kube_netproxy::dns::{Config, Dns as Server};
use kube_netproxy::internal::dns::with_cluster_clients;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::assembly::{CustomizeFn, NetworkComponent};
use crate::endpoint_address::is_valid_endpoint_address;
use crate::{ComponentAssembler, Error, Failure, Result, objects};
use endpoints::DnsEndpointsReconciler;

/// The index of the DNS Service's cluster IP in the Service CIDR, as in kubeadm.
pub const DNS_ADDRESS_INDEX: u32 = 10;

/// Returns the `n`th address of a CIDR, or `None` if that is out of range.
pub fn nth_address(range: IpNet, n: u32) -> Option<IpAddr> {
    let address = match range.network() {
        IpAddr::V4(first) => IpAddr::V4(u32::from(first).checked_add(n)?.into()),
        IpAddr::V6(first) => IpAddr::V6(u128::from(first).checked_add(n.into())?.into()),
    };
    range.contains(&address).then_some(address)
}

/// A DNS server for the cluster domain. Pass it to [`Builder::dns`](crate::Builder::dns) or
/// [`Node::dns`](crate::Node::dns).
///
/// In a [`Cluster`](crate::Cluster) it answers only the pod CIDRs, the nodes and its own host, unless
/// [`Config::clients`] names others.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), kube_cluster::Failure> {
/// use kube_cluster::{Cluster, ClusterDnsServer};
/// use kube_netproxy::dns::Config;
///
/// // Without `upstreams`, the server refuses names outside the cluster.
/// let config = Config { ttl: 5, ..Config::default() };
/// let dns = ClusterDnsServer::bind("127.0.0.1:0".parse()?, config).await?;
/// let port = dns.local_addr().port();
///
/// let cluster = Cluster::builder().dns(dns).start().await?;
/// println!("dig @127.0.0.1 -p {port} kubernetes.default.svc.cluster.local");
/// cluster.stop().await?;
/// # Ok(())
/// # }
/// ```
#[must_use]
pub struct ClusterDnsServer {
    udp: UdpSocket,
    tcp: TcpListener,
    address: SocketAddr,
    pub(crate) config: Config,
    /// The pod CIDRs of the [`Cluster`](crate::Cluster) that runs this server, if one does.
    pub(crate) pod_cidrs: Option<Vec<IpNet>>,
    pub(crate) service_ip: Option<IpAddr>,
    pod_selector: Option<String>,
    /// The mutex exists only to keep [`Node`](crate::Node) `Sync`.
    customizers: Mutex<Vec<CustomizeFn<Server>>>,
}

impl ClusterDnsServer {
    /// Binds the server to `address`. Pods reach a server on the node IP through the Service, which requires
    /// the same port on all nodes. No Service is created for a server on loopback.
    ///
    /// # Errors
    /// Returns an error if the UDP or TCP port is in use.
    pub async fn bind(address: SocketAddr, config: Config) -> Result<Self> {
        let tcp = TcpListener::bind(address).await.map_err(|error| bind_error(address, &error))?;

        // With port 0, UDP takes the port that the kernel chose for TCP.
        let bound = tcp.local_addr().map_err(|error| bind_error(address, &error))?;
        let udp = UdpSocket::bind(bound).await.map_err(|error| bind_error(address, &error))?;
        Self::from_sockets(udp, tcp, config)
    }

    /// Creates a server on sockets that are bound to the same address; see [`bind`](Self::bind).
    ///
    /// # Errors
    /// Returns an error if the sockets' address cannot be read.
    pub fn from_sockets(udp: UdpSocket, tcp: TcpListener, config: Config) -> Result<Self> {
        let address = tcp.local_addr().map_err(Error::for_component("cluster DNS"))?;
        Ok(Self {
            udp,
            tcp,
            address,
            config,
            pod_cidrs: None,
            service_ip: None,
            pod_selector: None,
            customizers: Mutex::default(),
        })
    }

    /// Returns the address that the server is bound to.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Sets the cluster IP of the DNS Service. [`Builder::dns`](crate::Builder::dns) defaults to the tenth
    /// address of the Service CIDR, as kubeadm does.
    pub fn service_ip(self, ip: IpAddr) -> Self {
        Self { service_ip: Some(ip), ..self }
    }

    /// Makes the Service lead to port 53 of the Ready pods in `kube-system` that match a label selector. The nodes'
    /// servers are its endpoints whenever there is no such pod.
    pub fn prefer_pods(self, selector: impl Into<String>) -> Self {
        Self { pod_selector: Some(selector.into()), ..self }
    }

    /// Customizes the DNS server itself, for example with upstream servers or allowed clients that change at
    /// run time.
    pub fn configure(mut self, change: impl FnOnce(Server) -> Server + Send + 'static) -> Self {
        self.customizers.get_mut().push(Box::new(change));
        self
    }

    /// Returns the node label through which the control plane discovers this DNS server.
    pub(crate) fn node_label(&self) -> (String, String) {
        (endpoints::DNS_PORT_LABEL.to_owned(), self.address.port().to_string())
    }

    pub(crate) fn component(
        self,
        assembly: &ComponentAssembler,
        node: &str,
        stop: CancellationToken,
    ) -> Result<NetworkComponent> {
        let Self { udp, tcp, address, config, pod_cidrs, service_ip, pod_selector, customizers } = self;
        let assembly = assembly.clone();
        let client = assembly.addon_client("coredns");

        let mut server = Server::new(client.clone(), config).map_err(Error::for_component("cluster DNS"))?;
        if let Some(pod_cidrs) = pod_cidrs {
            // The role of cluster DNS does not cover Nodes.
            server = with_cluster_clients(server, &pod_cidrs, assembly.admin());
        }
        for customize in customizers.into_inner() {
            server = customize(server);
        }
        server = configure_dns(server, node);
        // Every node finds the same problems in the ConfigMaps, so workers only log them.
        if assembly.is_control_plane() {
            server = server.with_events();
        }
        let ready = server.ready();

        // Pods cannot reach a server on loopback, so it gets no Service.
        let endpoints = DnsEndpointsReconciler::new(node.to_owned(), address).prefer_pods(pod_selector);
        let service = match service_ip {
            Some(ip) if is_valid_endpoint_address(address.ip()) => Some(dns_service(ip, address.port())),
            _ => None,
        };

        let run = async move {
            if assembly.is_control_plane() {
                let installed = async {
                    install(&assembly, service, endpoints).await;
                    rbac::wait_until_granted(&client).await;
                };
                stop.run_until_cancelled(installed).await;
            }
            Ok(server.run(udp, tcp, stop).await?)
        };
        Ok(NetworkComponent { name: "cluster DNS", ready, run: run.boxed() })
    }
}

/// Makes a server on `node` follow that node's pods and the cluster's ConfigMaps.
pub fn configure_dns(server: Server, node: &str) -> Server {
    let server = server.with_pods_of(node).with_config_map("kube-system", rbac::CONFIG_MAP);
    server.with_custom_config_map("kube-system", rbac::CUSTOM_CONFIG_MAP)
}

fn bind_error(address: SocketAddr, error: &std::io::Error) -> Error {
    let text = format!("port {} of {}: {error}", address.port(), address.ip());
    Error::for_component("cluster DNS")(std::io::Error::new(error.kind(), text))
}

/// Reconciles the role, the Service and the EndpointSlice of cluster DNS.
async fn install(assembly: &ComponentAssembler, service: Option<Service>, endpoints: DnsEndpointsReconciler) {
    assembly
        .reconcile(
            "the role of cluster DNS",
            |admin| async move { rbac::grant_config_map_access(&admin).await },
        )
        .await;

    let Some(service) = service else { return };
    let own = endpoints.clone();
    assembly
        .reconcile("the objects of cluster DNS", move |admin| {
            create_dns_objects(admin, service.clone(), own.clone())
        })
        .await;
    assembly.supervisor.spawn_until_shutdown("cluster DNS", endpoints.run(assembly.admin()));
}

/// Creates the Service and the EndpointSlice if they are missing. Tries the slice even if the Service is rejected.
async fn create_dns_objects(
    admin: Client,
    service: Service,
    endpoints: DnsEndpointsReconciler,
) -> Result<(), Failure> {
    let service = serde_json::to_value(service)?;
    let created = objects::ensure(&objects::namespaced::<Service>(&admin, "kube-system"), service).await;
    created.and(endpoints.create_if_missing(&admin).await)
}

/// Returns the Service `kube-dns`. It has no selector, because [`DnsEndpointsReconciler`] writes its endpoints.
fn dns_service(ip: IpAddr, server_port: u16) -> Service {
    let metadata = ObjectMeta {
        name: Some("kube-dns".to_owned()),
        labels: Some(BTreeMap::from([("k8s-app".to_owned(), "kube-dns".to_owned())])),
        ..ObjectMeta::default()
    };
    let ports = vec![service_port("dns", "UDP", server_port), service_port("dns-tcp", "TCP", server_port)];
    let spec = ServiceSpec { cluster_ip: Some(ip.to_string()), ports: Some(ports), ..ServiceSpec::default() };
    Service { metadata, spec: Some(spec), status: None }
}

fn service_port(name: &str, protocol: &str, server_port: u16) -> ServicePort {
    const DNS_PORT: i32 = 53;

    ServicePort {
        name: Some(name.to_owned()),
        port: DNS_PORT,
        protocol: Some(protocol.to_owned()),
        target_port: Some(IntOrString::Int(server_port.into())),
        ..ServicePort::default()
    }
}

impl fmt::Debug for ClusterDnsServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterDnsServer").field("address", &self.address).finish_non_exhaustive()
    }
}
