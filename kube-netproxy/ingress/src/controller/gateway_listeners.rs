//! Manages the dedicated sockets of Gateways that have their own address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_ctrl_informer::Key;
use serde_json::{Value, json};
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::cluster_state::IngressInformers;
use super::writer::ApiWriter;
use crate::config::ForwardedPort;
use crate::forwarding::upstream::BoxError;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::routing::certificates::{CertificateResolver, CertificateSource, HostCertificates};
use crate::routing::gateway::{GatewayService, ListenerPath};
use crate::server::listen::ProxyServer;

/// The EndpointSlice that lists all of the proxy's sockets, and the maximum number of ports in a slice.
const PUBLISHED_SLICE: (&str, &str) = ("kube-system", "cluster-ingress");
const MAX_PUBLISHED_PORTS: usize = 100;

/// The open dedicated Gateway sockets. Dropping this value closes them.
pub(crate) struct GatewayListeners {
    server: Arc<ProxyServer>,
    ip: IpAddr,
    open: BTreeMap<ListenerKey, GatewaySocket>,
}

struct GatewaySocket {
    port: u16,
    certificates: Arc<CertificateResolver>,
    _shutdown: DropGuard,
}

impl GatewayListeners {
    pub(crate) fn new(server: Arc<ProxyServer>, ip: IpAddr) -> Self {
        Self { server, ip, open: BTreeMap::new() }
    }

    pub(crate) fn is_open(&self, listener_key: &ListenerKey) -> bool {
        self.open.contains_key(listener_key)
    }

    /// Whether a listener's socket is open at its target port, and this node forwards to it, if that is known.
    pub(crate) fn serves(&self, path: &ListenerPath, forwarded: Option<&BTreeSet<ForwardedPort>>) -> bool {
        self.open.get(&path.listener_key).is_some_and(|socket| socket.port == path.target_port)
            && forwarded.is_none_or(|forwarded| path.is_forwarded(self.ip, forwarded))
    }

    /// Reconciles the sockets, Services and EndpointSlices of the given Gateways, and deletes those of other
    /// Gateways. Returns whether everything succeeded.
    pub(crate) async fn reconcile(
        &mut self,
        gateway_services: &[GatewayService],
        services: &[Arc<Service>],
        (endpoints, writer): (&Value, &ApiWriter),
    ) -> bool {
        self.close_unused(gateway_services);
        let assigned_ports = gateway_services.iter().flat_map(|gateway_service| {
            gateway_service
                .granted
                .iter()
                .filter_map(|listener_key| gateway_service.target_port(listener_key))
        });
        let assigned_ports: BTreeSet<_> = assigned_ports.collect();
        let mut succeeded = true;
        for gateway_service in gateway_services {
            if let Err(error) =
                self.reconcile_gateway(gateway_service, &assigned_ports, (endpoints, writer)).await
            {
                tracing::warn!(service = %gateway_service.key, %error, "failed to assign an address to Gateway");
                succeeded = false;
            }
        }
        let desired: BTreeSet<_> =
            gateway_services.iter().map(|gateway_service| &gateway_service.key).collect();
        for service in services.iter().filter(|candidate| {
            GatewayService::is_managed_by(candidate, &self.server.forwarder.config.controller)
        }) {
            let key = Key::from(&service.metadata);
            if !desired.contains(&key) && service.metadata.deletion_timestamp.is_none() {
                succeeded &= writer.delete::<Service>(&key).await.is_ok();
            }
        }
        succeeded
    }

    /// Opens the Gateway sockets on the ports that the leader replica has published in the EndpointSlices.
    /// Returns whether all could be opened.
    pub(crate) async fn follow_leader(&mut self, gateway_services: &[GatewayService]) -> bool {
        self.close_unused(gateway_services);
        let mut succeeded = true;
        for gateway_service in gateway_services {
            for (listener_key, hosts) in gateway_service.granted_listeners() {
                // The slice is in the Gateway's namespace, so its users may have written it.
                let range = self.server.forwarder.config.gateway_ports.as_ref();
                let is_in_range = |port: &u16| range.is_none_or(|range| range.contains(port));
                let Some(port) = gateway_service.target_port(listener_key).filter(is_in_range) else {
                    continue;
                };
                if let Err(error) = self.ensure_socket(listener_key, hosts, &[port]).await {
                    tracing::warn!(service = %gateway_service.key, port, %error, "failed to listen for Gateway");
                    succeeded = false;
                }
            }
        }
        succeeded
    }

    fn close_unused(&mut self, gateway_services: &[GatewayService]) {
        let listener_keys: BTreeSet<_> =
            gateway_services.iter().flat_map(|gateway_service| &gateway_service.granted).collect();
        self.open.retain(|listener_key, _| listener_keys.contains(listener_key));
    }

    /// Publishes all sockets in an EndpointSlice for network policies, each named after its client-facing
    /// port. Returns whether the slice is up to date.
    pub(crate) async fn publish_sockets(
        &self,
        shared: SharedListenerPorts,
        state: &IngressInformers,
        (endpoints, writer): (&Value, &ApiWriter),
    ) -> bool {
        let shared = [("http", shared.http), ("https", shared.https)];
        let shared = shared.into_iter().filter_map(|(name, port)| Some((name.to_owned(), port?, "TCP")));
        let own = self.open.iter().map(|(listener_key, socket)| {
            (
                format!("{}-{}", listener_key.port_name(), socket.port),
                socket.port,
                listener_key.protocol.transport(),
            )
        });
        let port = |(name, port, protocol)| json!({"name": name, "port": port, "protocol": protocol});
        let ports: Value = shared.chain(own).take(MAX_PUBLISHED_PORTS).map(port).collect();
        let (namespace, name) = PUBLISHED_SLICE;
        let is_current =
            |slice: &Arc<EndpointSlice>| json!(slice.ports) == ports && json!(slice.endpoints) == *endpoints;
        if state.caches.find(namespace, name).1.iter().any(is_current) {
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

    async fn reconcile_gateway(
        &mut self,
        gateway_service: &GatewayService,
        assigned_ports: &BTreeSet<u16>,
        (endpoints, writer): (&Value, &ApiWriter),
    ) -> Result<(), BoxError> {
        let mut sockets = Vec::new();
        for (listener_key, hosts) in gateway_service.granted_listeners() {
            let ports: Vec<_> = match self.server.forwarder.config.gateway_ports.clone() {
                Some(range) => {
                    let own = gateway_service.target_port(listener_key).filter(|port| range.contains(port));
                    own.into_iter().chain(range.filter(|port| !assigned_ports.contains(port))).collect()
                }
                None => vec![0],
            };
            sockets.push(self.ensure_socket(listener_key, hosts, &ports).await?);
        }

        // The slice comes first, so that the admitted ports stay right if a change of the Service is refused.
        if let Some(slice) = gateway_service.slice_to_apply(self.ip, endpoints, &sockets) {
            writer.apply::<EndpointSlice>(&gateway_service.key, slice).await?;
        }
        if let Some(service) =
            gateway_service.service_to_apply(&self.server.forwarder.config.controller, self.ip)
        {
            writer.apply::<Service>(&gateway_service.key, service).await?;
        }
        Ok(())
    }

    /// Opens the socket for a listener, or updates its certificates, and returns its port. The port is one of
    /// `ports`, where 0 means any.
    async fn ensure_socket(
        &mut self,
        listener_key: &ListenerKey,
        hosts: &HostCertificates,
        ports: &[u16],
    ) -> Result<u16, BoxError> {
        if let Some(socket) =
            self.open.get(listener_key).filter(|open| ports == [0] || ports.contains(&open.port))
        {
            socket.certificates.replace(CertificateSource::Gateway(hosts.clone()));
            return Ok(socket.port);
        }
        let addresses: Vec<_> = ports.iter().map(|port| SocketAddr::new(self.ip, *port)).collect();
        let shutdown = CancellationToken::new();
        let certificates = Arc::<CertificateResolver>::default();
        certificates.replace(CertificateSource::Gateway(hosts.clone()));
        let port = if listener_key.protocol == SocketProtocol::Udp {
            let socket = UdpSocket::bind(&addresses[..]).await?;
            let port = socket.local_addr()?.port();
            self.server.spawn_udp_listener(socket, listener_key.clone(), shutdown.clone())?;
            port
        } else {
            let listener = TcpListener::bind(&addresses[..]).await?;
            let port = listener.local_addr()?.port();
            self.server.spawn_listener(listener, listener_key.clone(), &certificates, shutdown.clone());
            port
        };
        self.open.insert(
            listener_key.clone(),
            GatewaySocket { port, certificates, _shutdown: shutdown.drop_guard() },
        );
        Ok(port)
    }
}
