//! Manages the dedicated sockets of Gateways that have their own address.
//!
//! The leader chooses a port for each socket, and publishes it in the EndpointSlice of the Gateway's Service. The
//! other replicas read that slice, and open the same ports.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};
use kube_ctrl_informer::Key;
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use super::cluster_state::IngressInformers;
use super::writer::ApiWriter;
use crate::config::{Config, ForwardedPort};
use crate::forwarding::upstream::BoxError;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::resources::service::{endpoint_port, endpoint_slice};
use crate::routing::certificates::{CertificateResolver, CertificateSource, HostCertificates};
use crate::routing::gateway::{GatewayService, ListenerPath};
use crate::server::listen::ProxyServer;

/// The namespace and name of the EndpointSlice that lists all of the proxy's sockets.
const PUBLISHED_NAMESPACE: &str = "kube-system";
const PUBLISHED_NAME: &str = "cluster-ingress";
/// The `managed-by` label of that EndpointSlice.
const PUBLISHED_MANAGER: &str = "cluster";
/// The maximum number of ports in an EndpointSlice.
const MAX_PUBLISHED_PORTS: usize = 100;
/// The port number that lets the kernel choose.
const ANY_PORT: u16 = 0;

/// The open dedicated Gateway sockets. Dropping this value closes them.
pub(crate) struct GatewayListeners {
    server: Arc<ProxyServer>,
    ip: IpAddr,
    open: BTreeMap<ListenerKey, GatewaySocket>,
}

struct GatewaySocket {
    /// The port that the socket is bound to, which is the target port of the Gateway's Service.
    port: u16,
    certificates: Arc<CertificateResolver>,
    _shutdown: DropGuard,
}

impl GatewayListeners {
    pub(crate) fn new(server: Arc<ProxyServer>, ip: IpAddr) -> Self {
        Self { server, ip, open: BTreeMap::new() }
    }

    /// Returns the local address that the sockets are bound to.
    pub(crate) fn ip(&self) -> IpAddr {
        self.ip
    }

    pub(crate) fn is_open(&self, listener_key: &ListenerKey) -> bool {
        self.open.contains_key(listener_key)
    }

    /// Whether a listener's socket is open at its target port, and this node forwards to it, if that is known.
    pub(crate) fn serves(&self, path: &ListenerPath, forwarded: Option<&BTreeSet<ForwardedPort>>) -> bool {
        self.open.get(&path.listener_key).is_some_and(|socket| socket.port == path.target_port)
            && forwarded.is_none_or(|forwarded| path.is_forwarded(self.ip, forwarded))
    }

    /// Reconciles the sockets, Services and EndpointSlices of the `desired` Gateways, and deletes those of other
    /// Gateways. Returns whether everything succeeded.
    pub(crate) async fn reconcile(
        &mut self,
        desired: &[GatewayService],
        existing: &[Arc<Service>],
        endpoints: &[Endpoint],
        writer: &ApiWriter,
    ) -> bool {
        self.close_unused(desired);

        // A published port stays reserved for its listener, even if this replica has not opened it yet.
        let mut assigned_ports = BTreeSet::new();
        for service in desired {
            assigned_ports.extend(service.granted.iter().filter_map(|key| service.target_port(key)));
        }

        let mut succeeded = true;
        for service in desired {
            if let Err(error) = self.reconcile_gateway(service, &assigned_ports, endpoints, writer).await {
                warn!(service = %service.key, %error, "failed to assign an address to a Gateway; will retry");
                succeeded = false;
            }
        }

        succeeded &= self.delete_unused_services(desired, existing, writer).await;
        succeeded
    }

    /// Opens the Gateway sockets on the ports that the leader replica has published in the EndpointSlices.
    /// Returns whether all could be opened.
    pub(crate) async fn follow_leader(&mut self, desired: &[GatewayService]) -> bool {
        self.close_unused(desired);

        let mut succeeded = true;
        for service in desired {
            for (listener_key, certificates) in service.granted_listeners() {
                let Some(port) = service.target_port(listener_key) else { continue };

                // The slice is in the Gateway's namespace, so its users may have written it.
                if self.config().gateway_ports.as_ref().is_some_and(|range| !range.contains(&port)) {
                    debug!(service = %service.key, port, "ignoring a Gateway's target port outside the allowed range");
                    continue;
                }

                if let Err(error) = self.ensure_socket(listener_key, certificates, &[port]).await {
                    warn!(service = %service.key, port, %error, "failed to listen for a Gateway; will retry");
                    succeeded = false;
                }
            }
        }
        succeeded
    }

    /// Publishes all sockets in an EndpointSlice for network policies. Returns whether the slice is up to date.
    pub(crate) async fn publish_sockets(
        &self,
        shared: SharedListenerPorts,
        informers: &IngressInformers,
        endpoints: &[Endpoint],
        writer: &ApiWriter,
    ) -> bool {
        let ports = self.published_ports(shared);
        let slice = endpoint_slice(PUBLISHED_NAME, PUBLISHED_MANAGER, self.ip, ports, endpoints);

        let stored = informers.caches.find(PUBLISHED_NAMESPACE, PUBLISHED_NAME).slices;
        if stored.iter().any(|stored| stored.ports == slice.ports && stored.endpoints == slice.endpoints) {
            return true;
        }

        let key = Key::new(PUBLISHED_NAMESPACE, PUBLISHED_NAME);
        if let Err(error) = writer.apply::<EndpointSlice>(&key, slice).await {
            warn!(%error, "failed to write EndpointSlice {key}; will retry");
            return false;
        }
        true
    }

    /// Returns all sockets as the `ports` of an EndpointSlice, each named after its client-facing port.
    fn published_ports(&self, shared: SharedListenerPorts) -> Vec<EndpointPort> {
        let mut ports = Vec::new();
        if let Some(port) = shared.http {
            ports.push(endpoint_port("http".to_owned(), port, "TCP"));
        }
        if let Some(port) = shared.https {
            ports.push(endpoint_port("https".to_owned(), port, "TCP"));
        }

        for (listener_key, socket) in &self.open {
            // Several Gateways may have the same client-facing port, so the socket's port makes the name unique.
            let name = format!("{}-{}", listener_key.port_name(), socket.port);
            ports.push(endpoint_port(name, socket.port, listener_key.protocol.transport()));
        }

        ports.truncate(MAX_PUBLISHED_PORTS);
        ports
    }

    fn close_unused(&mut self, desired: &[GatewayService]) {
        let granted: BTreeSet<_> = desired.iter().flat_map(|service| &service.granted).collect();
        self.open.retain(|listener_key, _| granted.contains(listener_key));
    }

    /// Deletes this controller's Services that no Gateway needs, and with them the EndpointSlices that they own.
    /// Returns whether all deletions succeeded.
    async fn delete_unused_services(
        &self,
        desired: &[GatewayService],
        existing: &[Arc<Service>],
        writer: &ApiWriter,
    ) -> bool {
        let desired: BTreeSet<_> = desired.iter().map(|service| &service.key).collect();

        let mut succeeded = true;
        for service in existing {
            if !GatewayService::is_managed_by(service, &self.config().controller) {
                continue;
            }
            let key = Key::from(&service.metadata);
            if desired.contains(&key) || service.metadata.deletion_timestamp.is_some() {
                continue;
            }

            if let Err(error) = writer.delete::<Service>(&key).await {
                debug!(service = %key, %error, "failed to delete the unused Service of a Gateway; will retry");
                succeeded = false;
            }
        }
        succeeded
    }

    /// Opens the sockets of one Gateway, and writes its EndpointSlice and Service.
    async fn reconcile_gateway(
        &mut self,
        service: &GatewayService,
        assigned_ports: &BTreeSet<u16>,
        endpoints: &[Endpoint],
        writer: &ApiWriter,
    ) -> Result<(), BoxError> {
        let mut target_ports = Vec::new();
        for (listener_key, certificates) in service.granted_listeners() {
            let candidates = self.candidate_ports(service.target_port(listener_key), assigned_ports);
            let port = self.ensure_socket(listener_key, certificates, &candidates).await?;
            target_ports.push(port);
        }

        // The slice comes first, so that the admitted ports stay right if a change of the Service is refused.
        if let Some(slice) = service.slice_to_apply(self.ip, endpoints, &target_ports) {
            writer.apply::<EndpointSlice>(&service.key, slice).await?;
        }
        if let Some(object) = service.service_to_apply(&self.config().controller, self.ip) {
            writer.apply::<Service>(&service.key, object).await?;
        }
        Ok(())
    }

    /// Returns the ports that a listener's socket may have, in order of preference.
    fn candidate_ports(&self, published: Option<u16>, assigned_ports: &BTreeSet<u16>) -> Vec<u16> {
        let Some(range) = self.config().gateway_ports.clone() else { return vec![ANY_PORT] };

        // The other replicas listen on the published port, so it is kept if possible.
        let mut candidates = Vec::new();
        if let Some(port) = published
            && range.contains(&port)
        {
            candidates.push(port);
        }
        candidates.extend(range.filter(|port| !assigned_ports.contains(port)));
        candidates
    }

    /// Opens the socket for a listener, or updates its certificates. Returns its port, which is one of `candidates`
    /// unless that is just [`ANY_PORT`].
    async fn ensure_socket(
        &mut self,
        listener_key: &ListenerKey,
        certificates: &HostCertificates,
        candidates: &[u16],
    ) -> io::Result<u16> {
        let source = CertificateSource::Gateway(certificates.clone());
        if let Some(socket) = self.open.get(listener_key)
            && (candidates == [ANY_PORT] || candidates.contains(&socket.port))
        {
            socket.certificates.replace(source);
            return Ok(socket.port);
        }

        let resolver = Arc::<CertificateResolver>::default();
        resolver.replace(source);
        let shutdown = CancellationToken::new();

        // `bind` tries the addresses in order, and takes the first that is free.
        let addresses: Vec<_> = candidates.iter().map(|port| SocketAddr::new(self.ip, *port)).collect();
        let port = if listener_key.protocol == SocketProtocol::Udp {
            let socket = UdpSocket::bind(&addresses[..]).await?;
            let port = socket.local_addr()?.port();
            self.server.spawn_udp_listener(socket, listener_key.clone(), shutdown.clone())?;
            port
        } else {
            let listener = TcpListener::bind(&addresses[..]).await?;
            let port = listener.local_addr()?.port();
            self.server.spawn_listener(listener, listener_key.clone(), &resolver, shutdown.clone());
            port
        };
        debug!(listener = ?listener_key, port, "opened a socket for a Gateway");

        // This closes the listener's previous socket, if it had one on another port.
        let socket = GatewaySocket { port, certificates: resolver, _shutdown: shutdown.drop_guard() };
        self.open.insert(listener_key.clone(), socket);
        Ok(port)
    }

    fn config(&self) -> &Config {
        &self.server.forwarder.config
    }
}
