//! The sockets of Gateways that have addresses of their own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::Key;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::certificates::{Certificates, Hosts, Selection};
use crate::gateway::{Door, Front, Ports};
use crate::listen::Server;
use crate::upstream::BoxError;
use crate::world::World;
use crate::writer::Writer;

/// Whoever may make Gateways must not use up the files of the process.
const MOST: usize = 512;
/// The EndpointSlice that lists all sockets, and how many ports a slice may have.
const ANNOUNCED: (&str, &str) = ("kube-system", "cluster-ingress");
const MOST_ANNOUNCED: usize = 100;

/// Those that are open. They close when the value is dropped.
pub(crate) struct Doors {
    server: Arc<Server>,
    ip: IpAddr,
    open: BTreeMap<Door, Socket>,
}

struct Socket {
    port: u16,
    certificates: Arc<Certificates>,
    _end: DropGuard,
}

impl Doors {
    pub(crate) fn new(server: Arc<Server>, ip: IpAddr) -> Self {
        Self { server, ip, open: BTreeMap::new() }
    }

    /// Makes sockets, Services and slices what these Gateways need, and removes the others; says whether that worked.
    pub(crate) async fn keep(
        &mut self,
        fronts: &[Front],
        services: &[Arc<Service>],
        (endpoints, writer): (&Value, &Writer),
    ) -> bool {
        self.close_others(fronts);
        let named = fronts.iter().flat_map(|front| front.doors.keys().filter_map(|door| front.socket(door)));
        let named: BTreeSet<_> = named.collect();
        let mut worked = true;
        for front in fronts {
            if let Err(error) = self.lead_here(front, &named, (endpoints, writer)).await {
                tracing::warn!(service = %front.key, %error, "failed to assign an address to Gateway");
                worked = false;
            }
        }
        let wanted: BTreeSet<_> = fronts.iter().map(|front| &front.key).collect();
        for service in
            services.iter().filter(|one| Front::is_of(one, &self.server.forwarder.config.controller))
        {
            let key = Key::from(&service.metadata);
            if !wanted.contains(&key) && service.metadata.deletion_timestamp.is_none() {
                worked &= writer.delete::<Service>(&key).await.is_ok();
            }
        }
        worked
    }

    /// Opens the sockets that the leading peer has named in the slices; says whether that worked.
    pub(crate) async fn follow(&mut self, fronts: &[Front]) -> bool {
        self.close_others(fronts);
        let mut worked = true;
        for front in fronts {
            for (door, hosts) in &front.doors {
                let Some(port) = front.socket(door) else { continue };
                if let Err(error) = self.socket(door, hosts, &[port]).await {
                    tracing::warn!(service = %front.key, port, %error, "failed to listen for Gateway");
                    worked = false;
                }
            }
        }
        worked
    }

    fn close_others(&mut self, fronts: &[Front]) {
        let doors: BTreeSet<_> = fronts.iter().flat_map(|front| front.doors.keys()).collect();
        self.open.retain(|door, _| doors.contains(door));
    }

    /// Lists all sockets for network policies, each named after the port that clients know; says whether that worked.
    pub(crate) async fn announce(
        &self,
        shared: Ports,
        world: &World,
        (endpoints, writer): (&Value, &Writer),
    ) -> bool {
        let shared = [("http", shared.http), ("https", shared.https)];
        let shared = shared.into_iter().filter_map(|(name, port)| Some((name.to_owned(), port?)));
        let own = self
            .open
            .iter()
            .map(|(door, socket)| (format!("port-{}-{}", door.port, socket.port), socket.port));
        let port = |(name, port)| json!({"name": name, "port": port, "protocol": "TCP"});
        let ports: Value = shared.chain(own).take(MOST_ANNOUNCED).map(port).collect();
        let (namespace, name) = ANNOUNCED;
        let is_there =
            |slice: &Arc<EndpointSlice>| json!(slice.ports) == ports && json!(slice.endpoints) == *endpoints;
        if world.caches.find(namespace, name).1.iter().any(is_there) {
            return true;
        }
        let labels =
            json!({"kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": "cluster"});
        let slice = json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": name, "labels": labels},
            "addressType": if self.ip.is_ipv4() { "IPv4" } else { "IPv6" }, "ports": ports, "endpoints": endpoints});
        let written = writer.apply::<EndpointSlice>(&Key::new(namespace, name), slice).await;
        written
            .inspect_err(|error| tracing::warn!(%error, "failed to write EndpointSlice {namespace}/{name}"))
            .is_ok()
    }

    async fn lead_here(
        &mut self,
        front: &Front,
        named: &BTreeSet<u16>,
        (endpoints, writer): (&Value, &Writer),
    ) -> Result<(), BoxError> {
        let mut sockets = Vec::new();
        for (door, hosts) in &front.doors {
            let ports: Vec<_> = match self.server.forwarder.config.gateway_ports.clone() {
                Some(range) => {
                    let own = front.socket(door).filter(|port| range.contains(port));
                    own.into_iter().chain(range.filter(|port| !named.contains(port))).collect()
                }
                None => vec![0],
            };
            sockets.push(self.socket(door, hosts, &ports).await?);
        }
        if let Some(service) = front.missing_service(&self.server.forwarder.config.controller, self.ip) {
            writer.apply::<Service>(&front.key, service).await?;
        }
        if let Some(slice) = front.missing_slice(self.ip, endpoints, &sockets) {
            writer.apply::<EndpointSlice>(&front.key, slice).await?;
        }
        Ok(())
    }

    /// The port at which a door is served, from now on with these certificates: one of `ports`, where 0 is any.
    async fn socket(&mut self, door: &Door, hosts: &Hosts, ports: &[u16]) -> Result<u16, BoxError> {
        if let Some(socket) = self.open.get(door).filter(|open| ports == [0] || ports.contains(&open.port)) {
            socket.certificates.replace(Selection::Gateway(hosts.clone()));
            return Ok(socket.port);
        }
        if self.open.len() >= MOST {
            return Err(format!("limit of {MOST} Gateway ports reached").into());
        }
        let addresses: Vec<_> = ports.iter().map(|port| SocketAddr::new(self.ip, *port)).collect();
        let (listener, end) = (TcpListener::bind(&addresses[..]).await?, CancellationToken::new());
        let (port, certificates) = (listener.local_addr()?.port(), Arc::<Certificates>::default());
        certificates.replace(Selection::Gateway(hosts.clone()));
        self.server.open(listener, door.clone(), &certificates, end.clone());
        self.open.insert(door.clone(), Socket { port, certificates, _end: end.drop_guard() });
        Ok(port)
    }
}
