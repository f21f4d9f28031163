//! The steps of one rebuild: compiling the cached objects to routes, installing them in the server, and writing
//! the results to the API server.

use std::collections::BTreeSet;
use std::mem::take;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions};
use k8s_openapi::api::networking::v1::Ingress;
use kube::Resource;
use kube_ctrl_informer::Key;
use tokio::sync::{Notify, watch};

use super::IngressProxy;
use super::secret_store::SecretStore;
use crate::annotations::access::IngressReferenceLookups;
use crate::backends::destinations::{BackendAddressAuthorizer, PodWatch};
use crate::backends::lookups::ServiceLookups;
use crate::config::Peers;
use crate::controller::cluster_state::{GatewayCaches, IngressInformers, ProxyState};
use crate::controller::gateway_listeners::GatewayListeners;
use crate::controller::watches::HashPermits;
use crate::controller::writer::ApiWriter;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts};
use crate::resources::events::WarningEvent;
use crate::resources::ingress_class::served_ingresses;
use crate::routing::certificates::CertificateSource;
use crate::routing::gateway::{GatewayDesiredState, PendingListener, Replicas};
use crate::routing::ownership::{HostOwners, ingress_claims};
use crate::routing::routes::{RouteCaches, Routes};
use crate::routing::secrets::CertificateCache;
use crate::routing::shares::{AdmittedIngresses, admit_ingresses};
use crate::server::forward::RoutingTables;
use crate::server::listen::ProxyServer;

/// The maximum number of listeners that a replica reports at once. The rest follow when these are `Programmed`.
const MAX_CONFIRMED: usize = 1024;

/// Rebuilds the routes, and holds the caches, watches and sockets that outlast a rebuild.
pub(super) struct RouteReconciler<'r> {
    proxy: &'r IngressProxy,
    informers: &'r IngressInformers,
    /// Triggers another rebuild.
    changed: &'r Arc<Notify>,
    server: &'r Arc<ProxyServer>,
    ports: SharedListenerPorts,
    ingress_certificates: CertificateCache,
    gateway_caches: GatewayCaches,
    route_caches: RouteCaches,
    secrets: SecretStore<'r>,
    hash_permits: HashPermits,
    /// `None` if Gateways get no dedicated addresses.
    gateway_listeners: Option<GatewayListeners>,
    /// The IDs of the pending Gateway listeners that this proxy serves.
    confirmed: BTreeSet<String>,
    pod_watch: Option<PodWatch>,
}

impl<'r> RouteReconciler<'r> {
    pub(super) fn new(
        proxy: &'r IngressProxy,
        informers: &'r IngressInformers,
        changed: &'r Arc<Notify>,
        server: &'r Arc<ProxyServer>,
        ports: SharedListenerPorts,
    ) -> Self {
        let config = &proxy.config;
        Self {
            proxy,
            informers,
            changed,
            server,
            ports,
            ingress_certificates: CertificateCache::default(),
            gateway_caches: GatewayCaches::default(),
            route_caches: RouteCaches::default(),
            secrets: SecretStore::new(config, &informers.secrets),
            hash_permits: HashPermits::default(),
            gateway_listeners: config.gateway_endpoint.map(|ip| GatewayListeners::new(server.clone(), ip)),
            confirmed: BTreeSet::new(),
            pod_watch: None,
        }
    }

    /// Returns the Ingresses of this proxy's classes, within the memory limit of each namespace.
    pub(super) fn admitted_ingresses(&self) -> AdmittedIngresses {
        let informers = self.informers;
        let config = &self.proxy.config;

        let served = served_ingresses(&informers.ingresses.list(), &informers.classes.list(), config);
        admit_ingresses(&served, config.namespace_bytes, &|namespace, name| {
            informers.caches.find(namespace, name)
        })
    }

    /// Installs the new routes and certificates. Returns the Gateways' desired state with its pending API
    /// writes, and the problems to report as Events.
    pub(super) async fn install_routes(
        &mut self,
        admitted: &AdmittedIngresses,
        peers: Option<&Peers>,
    ) -> (GatewayDesiredState, Vec<(ObjectReference, WarningEvent)>) {
        let proxy = self.proxy;
        let ingresses = &admitted.ingresses;

        // Building the routes only reads caches, so the watches that fill them start first.
        self.secrets.start_rebuild(ingresses, &proxy.client, self.changed).await;
        self.watch_ca_bundles().await;
        let destinations = Arc::new(self.authorizer().await);

        // Ingresses and Gateways compete for the same hosts, so the owners are resolved after both.
        let (routes, mut ingress_problems) = self.build_ingress_routes(ingresses, &destinations);
        let mut plan = self.plan_gateways(peers, &destinations);
        let owners = Arc::new(self.resolve_host_owners(ingresses, &mut plan));
        proxy.certificates.replace(CertificateSource::Shared(owners.clone()));
        let routes = routes.with_owners(owners.clone());

        for (ingress, problems) in ingresses.iter().zip(&mut ingress_problems) {
            problems.extend(self.ingress_certificates.problems(ingress));
        }
        routes.report_closed_hosts(ingresses, &mut ingress_problems);
        // The problems of a stand-in are about backends and annotations that the user never wrote.
        for &position in &admitted.closed {
            ingress_problems[position].clear();
        }
        let closed_routes = routes.closed_routes();

        *self.server.forwarder.rules.write() =
            RoutingTables { gateways: take(&mut plan.tables), ingresses: routes };
        let used_secrets = self.secrets.finish_rebuild();
        publish(&proxy.secrets, used_secrets);

        let mut problems = problems_by_object(ingresses, ingress_problems);
        problems.extend(owners.conflicts());
        problems.extend(closed_routes);
        problems.extend(destinations.take_refusals());
        problems.extend(denied_routes(&plan, &destinations));
        (plan, problems)
    }

    /// Whether the installed routes may lack certificates, which then come with the next rebuild.
    pub(super) fn awaits_secrets(&self) -> bool {
        self.secrets.has_outdated_watches()
    }

    /// Writes Gateway Services, EndpointSlices and statuses, as the leader. Returns whether all writes succeeded.
    pub(super) async fn write(
        &mut self,
        ingresses: &[Arc<Ingress>],
        plan: &GatewayDesiredState,
        peers: Option<&Peers>,
    ) -> bool {
        let config = &self.proxy.config;
        let writer = ApiWriter::new(self.proxy.client.clone());
        let mut succeeded = true;

        if let Some(listeners) = &mut self.gateway_listeners {
            let endpoints = match peers {
                Some(peers) => peers.endpoints(listeners.ip()),
                None => vec![ready_endpoint(listeners.ip())],
            };
            let services = self.informers.caches.services.list();
            succeeded &= listeners.reconcile(&plan.services, &services, &endpoints, &writer).await;
            if config.announce {
                succeeded &= listeners.publish_sockets(self.ports, self.informers, &endpoints, &writer).await;
            }
        }

        let addresses = self.published_addresses(peers);
        succeeded &= writer.update_ingress_statuses(ingresses, &addresses).await;
        succeeded &= writer.update_gateway_statuses(&plan.statuses).await;
        succeeded
    }

    /// Opens the Gateway sockets that the leader has published. Returns whether all could be opened.
    pub(super) async fn follow_leader(&mut self, plan: &GatewayDesiredState) -> bool {
        match &mut self.gateway_listeners {
            Some(listeners) => listeners.follow_leader(&plan.services).await,
            None => true,
        }
    }

    /// Records which of the pending listeners this proxy serves.
    pub(super) fn confirm_listeners(&mut self, pending: &[PendingListener], is_leader: bool) {
        let Some(sockets) = &self.gateway_listeners else { return };
        let forwarded = self.proxy.forwarded_ports.as_ref().map(|ports| ports.borrow());

        let mut confirmed = BTreeSet::new();
        for listener in pending {
            // A listener without a path uses only the shared sockets, whose routes are installed already.
            if listener.path.as_ref().is_none_or(|path| sockets.serves(path, forwarded.as_deref())) {
                confirmed.insert(listener.id.clone());
            }
        }

        // A follower reports to the leader. The leader reads its own confirmations in its next rebuild.
        let mut report = BTreeSet::new();
        if !is_leader {
            report.extend(confirmed.iter().take(MAX_CONFIRMED).cloned());
        } else if !confirmed.is_subset(&self.confirmed) {
            self.changed.notify_one();
        }

        self.confirmed = confirmed;
        publish(&self.proxy.confirmed_listeners, report);
    }

    /// Watches the ConfigMaps that BackendTLSPolicies name, and publishes those that hold a CA certificate.
    async fn watch_ca_bundles(&mut self) {
        let mut used = self.informers.ca_config_maps();
        let watches = &mut self.gateway_caches.config_maps;
        watches.watch(used.clone(), &self.proxy.client, self.changed).await;

        used.retain(|key| watches.ca_bundle(key).is_some());
        publish(&self.proxy.config_maps, used);
    }

    /// Creates the authorizer of one rebuild, after starting or stopping the watch of pods.
    async fn authorizer(&mut self) -> BackendAddressAuthorizer {
        let mut caches = self.informers.caches.clone();

        // Pods are watched only while some endpoint cannot be verified without them, which is rare.
        let running = self.pod_watch.take();
        let unverified = caches.unverified_ips(&self.proxy.config);
        if !unverified.is_empty() {
            let watch = match running {
                Some(watch) => watch,
                None => PodWatch::start(&self.proxy.client, self.changed.clone()).await,
            };
            watch.pods.track(unverified);
            caches.pods = watch.pods.clone();
            self.pod_watch = Some(watch);
        }

        BackendAddressAuthorizer::new(caches, &self.proxy.config, self.ports)
            .with_policy_check(self.proxy.policy_check.clone())
    }

    /// Returns the routes of `ingresses`, and the problems of each.
    fn build_ingress_routes(
        &mut self,
        ingresses: &[Arc<Ingress>],
        destinations: &Arc<BackendAddressAuthorizer>,
    ) -> (Routes, Vec<Vec<WarningEvent>>) {
        let secrets = &self.secrets.watches;
        let hash_permits = &self.hash_permits;

        let lookups = IngressReferenceLookups {
            services: ServiceLookups {
                find: &|namespace: &str, name: &str| destinations.find(namespace, name),
                destinations,
            },
            users: &|key: &Key, format| secrets.users(key, format, hash_permits),
            client_ca: &|key: &Key| secrets.client_ca(key),
        };
        Routes::build_with(ingresses, &lookups, &mut self.route_caches)
    }

    fn plan_gateways(
        &mut self,
        peers: Option<&Peers>,
        destinations: &BackendAddressAuthorizer,
    ) -> GatewayDesiredState {
        let addresses = self.published_addresses(peers);
        let sockets = self.gateway_listeners.as_ref();
        let secrets = &self.secrets;

        let replicas = Replicas {
            is_open: &|key: &ListenerKey| sockets.is_some_and(|sockets| sockets.is_open(key)),
            confirmed: &self.confirmed,
            // Replicas confirm listeners only if Gateways get dedicated addresses.
            peers: if sockets.is_some() { peers } else { None },
        };
        self.informers.plan_gateways(
            &self.proxy.config,
            ProxyState { ports: self.ports, addresses: &addresses, replicas },
            destinations,
            &|key: &Key| secrets.tls_secret(key),
            &mut self.gateway_caches,
        )
    }

    /// Resolves the owner of each host. Takes the claims and certificates of the Gateways out of `plan`.
    fn resolve_host_owners(
        &mut self,
        ingresses: &[Arc<Ingress>],
        plan: &mut GatewayDesiredState,
    ) -> HostOwners {
        let mut claims = take(&mut plan.claims);
        claims.extend(ingresses.iter().flat_map(|ingress| ingress_claims(ingress)));

        let secrets = &self.secrets;
        let mut certificates = take(&mut plan.certificates);
        certificates
            .extend(self.ingress_certificates.for_ingresses(ingresses, &|key| secrets.tls_secret(key)));

        HostOwners::new(claims, certificates).with_aliases(ingresses)
    }

    /// Returns the addresses for the statuses of Ingresses and Gateways.
    fn published_addresses(&self, peers: Option<&Peers>) -> Vec<IpAddr> {
        match peers {
            Some(peers) => peers.addresses(),
            None => self.proxy.config.addresses.clone(),
        }
    }
}

/// Returns the endpoint of a proxy that has no peers.
fn ready_endpoint(ip: IpAddr) -> Endpoint {
    Endpoint {
        addresses: vec![ip.to_string()],
        conditions: Some(EndpointConditions { ready: Some(true), ..EndpointConditions::default() }),
        ..Endpoint::default()
    }
}

/// Stores `value` in a channel, and wakes its receivers only if that is a change.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|published| {
        let is_modified = *published != value;
        *published = value;
        is_modified
    });
}

/// Returns an Event for each backend of a route whose NetworkPolicies reject the proxy.
fn denied_routes(
    plan: &GatewayDesiredState,
    destinations: &BackendAddressAuthorizer,
) -> Vec<(ObjectReference, WarningEvent)> {
    let mut events = Vec::new();
    for used in &plan.route_backends {
        for backend in &used.backends {
            if let Some(cause) = destinations.policy_denial(&backend.endpoints, used.transport) {
                events.push((used.route.clone(), WarningEvent::denied_by_policy(&backend.name, &cause)));
            }
        }
    }
    events
}

/// Pairs each problem with its Ingress. `problems` has one list for each of `ingresses`.
fn problems_by_object(
    ingresses: &[Arc<Ingress>],
    problems: Vec<Vec<WarningEvent>>,
) -> Vec<(ObjectReference, WarningEvent)> {
    let mut events = Vec::new();
    for (ingress, problems) in ingresses.iter().zip(problems) {
        for problem in problems {
            events.push((ingress.object_ref(&()), problem));
        }
    }
    events
}
