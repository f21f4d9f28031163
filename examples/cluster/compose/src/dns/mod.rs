//! Cluster DNS: a server on a node, behind the Service `kube-system/kube-dns`.

mod endpoints;
mod rbac;

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use futures::FutureExt;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use kube::Client;
use kube_netproxy::dns::{Config, Dns as Server};
use serde_json::json;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

use crate::builder::Change;
use crate::node::{Component, is_node_address};
use crate::{Assembly, Error, Failure, Result, objects};
use endpoints::Endpoints;

/// The position of the Service's address in the Service CIDR, as kubeadm chooses it.
#[doc(hidden)]
pub const DNS_ADDRESS_INDEX: u32 = 10;

/// The `n`th address of a range.
#[doc(hidden)]
pub fn nth_address(range: IpNet, n: u32) -> Option<IpAddr> {
    let address = match range.network() {
        IpAddr::V4(first) => IpAddr::V4(u32::from(first).checked_add(n)?.into()),
        IpAddr::V6(first) => IpAddr::V6(u128::from(first).checked_add(n.into())?.into()),
    };
    range.contains(&address).then_some(address)
}

/// A DNS server for `cluster.local`, for [`Builder::dns`](crate::Builder::dns) or [`Node::dns`](crate::Node::dns).
#[must_use]
pub struct Dns {
    udp: UdpSocket,
    tcp: TcpListener,
    address: SocketAddr,
    config: Config,
    pub(crate) service_ip: Option<IpAddr>,
    /// The lock only keeps [`Node`](crate::Node) `Sync`.
    changes: Mutex<Vec<Change<Server>>>,
}

impl Dns {
    /// Listens at `address`. Pods reach a server at the node's IP through the Service; all nodes need the same port for that. A server
    /// on loopback gets no Service.
    ///
    /// # Errors
    /// If the UDP or TCP port is taken.
    pub async fn bind(address: SocketAddr, config: Config) -> Result<Self> {
        let failed =
            |error| Error::of("cluster DNS")(format!("port {} of {}: {error}", address.port(), address.ip()));
        let tcp = TcpListener::bind(address).await.map_err(failed)?;
        let address = tcp.local_addr().map_err(failed)?;
        let udp = UdpSocket::bind(address).await.map_err(failed)?;
        Ok(Self { udp, tcp, address, config, service_ip: None, changes: Mutex::default() })
    }

    /// Where it listens.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// The cluster IP of the Service. [`Builder::dns`](crate::Builder::dns) defaults to the tenth address of the Service CIDR, as kubeadm does.
    pub fn service_ip(self, ip: IpAddr) -> Self {
        Self { service_ip: Some(ip), ..self }
    }

    /// Changes whatever else the server has: upstreams and clients that change while it runs.
    pub fn configure(mut self, change: impl FnOnce(Server) -> Server + Send + 'static) -> Self {
        self.changes.get_mut().push(Box::new(change));
        self
    }

    /// The node label by which the control plane finds this server.
    pub(crate) fn label(&self) -> (String, String) {
        (endpoints::LABEL.to_owned(), self.address.port().to_string())
    }

    pub(crate) fn component(
        self,
        assembly: &Assembly,
        node: &str,
        stop: CancellationToken,
    ) -> Result<Component> {
        let Self { udp, tcp, address, config, service_ip, changes } = self;
        let (assembly, client) = (assembly.clone(), assembly.addon("coredns"));
        let server = Server::new(client.clone(), config).map_err(Error::of("cluster DNS"))?;
        let server = changes.into_inner().into_iter().fold(server, |server, change| change(server));
        let server = server.with_pods_of(node).with_config_map("kube-system", rbac::CONFIG_MAP);
        let (ready, endpoints) = (server.ready(), Endpoints::new(node.to_owned(), address));
        let service =
            service_ip.filter(|_| is_node_address(address.ip())).map(|ip| service(ip, address.port()));
        let run = async move {
            if assembly.is_control_plane() {
                let installed = async {
                    install(&assembly, service, endpoints).await;
                    rbac::until_granted(&client).await;
                };
                stop.run_until_cancelled(installed).await;
            }
            Ok(server.run(udp, tcp, stop).await?)
        };
        Ok(Component { name: "cluster DNS", ready, run: run.boxed() })
    }
}

async fn install(assembly: &Assembly, service: Option<serde_json::Value>, endpoints: Endpoints) {
    assembly.reconcile("the role of cluster DNS", |admin| async move { rbac::grant(&admin).await }).await;
    let Some(service) = service else { return };
    let own = endpoints.clone();
    assembly
        .reconcile("the objects of cluster DNS", move |admin| create(admin, service.clone(), own.clone()))
        .await;
    assembly.supervisor.spawn_until_shutdown("cluster DNS", endpoints.follow(assembly.admin()));
}

async fn create(admin: Client, service: serde_json::Value, endpoints: Endpoints) -> Result<(), Failure> {
    let created = objects::ensure(&objects::namespaced::<Service>(&admin, "kube-system"), service).await;
    created.and(endpoints.begin(&admin).await)
}

fn service(ip: IpAddr, port: u16) -> serde_json::Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "kube-dns", "labels": {"k8s-app": "kube-dns"}},
        "spec": {"clusterIP": ip, "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": port},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": port}]}})
}

impl fmt::Debug for Dns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dns").field("address", &self.address).finish_non_exhaustive()
    }
}
