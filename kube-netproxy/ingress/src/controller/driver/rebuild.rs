//! The reconcile loop: rebuilds the routes after each cluster change, and writes statuses.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use kube::Resource;
use kube_ctrl_informer::{Key, Pacer};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::IngressProxy;
use super::replica_events::select_events;
use crate::annotations::access::{IngressReferenceLookups, auth_secret};
use crate::annotations::canary::is_canary;
use crate::annotations::client_auth::ca_secret;
use crate::backends::destinations::{BackendAddressAuthorizer, PodWatch};
use crate::backends::lookups::ServiceLookups;
use crate::config::Peers;
use crate::controller::cluster_state::{GatewayCertAndRegexCache, IngressInformers};
use crate::controller::gateway_listeners::GatewayListeners;
use crate::controller::watches::{HashPermits, SecretWatches};
use crate::controller::writer::ApiWriter;
use crate::protocol::listener_key::SharedListenerPorts;
use crate::resources::events::{REPORT_INTERVAL, WarningEvent, WarningEventReporter};
use crate::resources::ingress_class::served_ingresses;
use crate::routing::certificates::CertificateSource;
use crate::routing::gateway::{GatewayDesiredState, PendingListener, Replicas};
use crate::routing::ownership::{HostOwners, ingress_claims};
use crate::routing::routes::{RouteCaches, Routes};
use crate::routing::secrets::CertificateCache;
use crate::routing::shares::{AdmittedIngresses, admit_ingresses};
use crate::server::listen::ProxyServer;

/// Debounce delay: changes within this time are handled in one rebuild.
const DEBOUNCE: Duration = Duration::from_millis(10);
/// The longest interval between two rebuilds that sustained changes cause.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of listeners that a replica reports at once. The rest follow when these are `Programmed`.
const MAX_CONFIRMED: usize = 1024;

/// State that is kept between route rebuilds.
struct RouteReconciler<'r> {
    proxy: &'r IngressProxy,
    state: &'r IngressInformers,
    server: &'r Arc<ProxyServer>,
    ports: SharedListenerPorts,
    ingress_certificates: CertificateCache,
    gateway_cache: GatewayCertAndRegexCache,
    route_caches: RouteCaches,
    secrets: SecretWatches,
    hash_permits: HashPermits,
    /// The TLS Secrets that the previous rebuild looked up.
    tls_secret_keys: BTreeSet<Key>,
    /// Whether some of those are not watched yet, so that their certificates come with the next rebuild.
    awaits_secrets: bool,
    gateway_listeners: Option<GatewayListeners>,
    /// The IDs of the pending Gateway listeners that this proxy serves.
    confirmed: BTreeSet<String>,
    pod_watch: Option<PodWatch>,
}

impl IngressProxy {
    /// Runs the reconcile loop. Never returns.
    pub(super) async fn rebuild(
        &self,
        state: &IngressInformers,
        changed: &Arc<Notify>,
        server: &Arc<ProxyServer>,
        ports: SharedListenerPorts,
        mut reporter: WarningEventReporter,
    ) {
        state.wait_for_sync(&self.config).await;
        let mut this = RouteReconciler::new(self, state, server, ports);
        let mut forwarded_rx = self.forwarded_ports.clone();
        let mut peers_rx = self.peers.clone();
        let mut policy_changes = self.policy_check.as_ref().map(|check| check.changes().fuse());
        let mut pacer = Pacer::new(MAX_PAUSE);
        loop {
            let started = self.ready.borrow().then(Instant::now);
            let peers = peers_rx.as_mut().map(|peers| peers.borrow_and_update().clone());
            let admitted = this.admitted_ingresses();
            let (mut plan, problems) = this.install_routes(&admitted, peers.as_ref(), changed).await;
            let pause = started.map(|started| pacer.pause_after(started.elapsed())).unwrap_or_default();
            let next_rebuild = Instant::now() + pause;
            if this.awaits_secrets {
                changed.notify_one();
            } else {
                server.forwarder.loaded.send_replace(true);
                self.ready.send_replace(true);
            }
            let leads = peers.as_ref().is_none_or(|peers| peers.leads);
            if leads && this.awaits_secrets {
                // Events and statuses would call a Secret missing that has not been requested yet.
                continue;
            }
            let refusals = admitted.problems.into_iter().chain(take(&mut plan.refusals));
            reporter.report(
                select_events(&self.config.node_name, peers.as_ref(), refusals, problems).into_iter(),
            );
            let succeeded = if leads {
                this.write(&admitted.ingresses, &plan, peers.as_ref()).await
            } else {
                OptionFuture::from(
                    this.gateway_listeners
                        .as_mut()
                        .map(|gateway_listeners| gateway_listeners.follow_leader(&plan.services)),
                )
                .await
                    != Some(false)
            };
            this.confirm_listeners(&plan.pending, peers.as_ref(), changed);
            tokio::select! {
                () = changed.notified() => {}
                Some(Ok(())) = OptionFuture::from(peers_rx.as_mut().map(|peers| peers.changed())) => {}
                Some(Ok(())) = OptionFuture::from(forwarded_rx.as_mut().map(|ports| ports.changed())) => {}
                Some(Some(())) = OptionFuture::from(policy_changes.as_mut().map(StreamExt::next)) => {}
                () = tokio::time::sleep(if succeeded { REPORT_INTERVAL } else { RETRY_DELAY }) => {}
            }
            tokio::time::sleep_until(next_rebuild.max(Instant::now() + DEBOUNCE)).await;
        }
    }
}

impl<'r> RouteReconciler<'r> {
    fn new(
        proxy: &'r IngressProxy,
        state: &'r IngressInformers,
        server: &'r Arc<ProxyServer>,
        ports: SharedListenerPorts,
    ) -> Self {
        Self {
            proxy,
            state,
            server,
            ports,
            ingress_certificates: CertificateCache::default(),
            gateway_cache: GatewayCertAndRegexCache::default(),
            route_caches: RouteCaches::default(),
            secrets: SecretWatches::default(),
            hash_permits: HashPermits::default(),
            tls_secret_keys: BTreeSet::new(),
            awaits_secrets: false,
            gateway_listeners: proxy
                .config
                .gateway_endpoint
                .map(|ip| GatewayListeners::new(server.clone(), ip)),
            confirmed: BTreeSet::new(),
            pod_watch: None,
        }
    }

    fn admitted_ingresses(&self) -> AdmittedIngresses {
        let state = self.state;
        let config = &self.proxy.config;
        let served = served_ingresses(&state.ingresses.list(), &state.classes.list(), config);
        admit_ingresses(&served, config.namespace_bytes, &|namespace, name| {
            state.caches.find(namespace, name)
        })
    }

    /// Installs the new routes and certificates. Returns the Gateways' desired state with its pending API
    /// writes, and the problems to report as Events.
    async fn install_routes(
        &mut self,
        AdmittedIngresses { ingresses, closed, .. }: &AdmittedIngresses,
        peers: Option<&Peers>,
        changed: &Arc<Notify>,
    ) -> (GatewayDesiredState, Vec<(ObjectReference, WarningEvent)>) {
        let proxy = self.proxy;
        let state = self.state;
        let by_name = self.proxy.config.secrets_by_name;
        let mut used = auth_secrets(ingresses);
        let watched = used.iter().chain(self.tls_secret_keys.iter().filter(|_| by_name)).cloned().collect();
        self.secrets.watch(watched, &proxy.client, changed).await;
        self.watch_ca_bundles(changed).await;
        let destinations = Arc::new(self.authorizer(changed).await);
        let secrets = &self.secrets;
        let requested = RefCell::new(BTreeSet::new());
        let certificate = |key: &Key| {
            requested.borrow_mut().insert(key.clone());
            let found = if by_name { secrets.get(key) } else { state.secrets.get(key) };
            found.filter(|secret| secret.type_.as_deref() == Some("kubernetes.io/tls"))
        };
        let find = |namespace: &str, name: &str| destinations.find(namespace, name);
        let users = |key: &Key, layout| secrets.users(key, layout, &self.hash_permits);
        let client_ca = &|key: &Key| secrets.client_ca(key);
        let services = ServiceLookups { find: &find, destinations: &destinations };
        let lookups = IngressReferenceLookups { services, users: &users, client_ca };
        let (routes, mut problems) = Routes::build_with(ingresses, &lookups, &mut self.route_caches);
        let addresses = peers.map_or_else(|| proxy.config.addresses.clone(), Peers::addresses);
        let sockets = self.gateway_listeners.as_ref();
        let is_open = |listener: &_| sockets.is_some_and(|sockets| sockets.is_open(listener));
        let mut plan = state.plan_gateways(
            &proxy.config,
            (self.ports, &addresses),
            Replicas { is_open: &is_open, confirmed: &self.confirmed, peers: sockets.and(peers) },
            &destinations,
            &certificate,
            &mut self.gateway_cache,
        );
        plan.claims.extend(ingresses.iter().flat_map(|ingress| ingress_claims(ingress)));
        plan.certificates.extend(self.ingress_certificates.for_ingresses(ingresses, &certificate));
        for (ingress, problems) in ingresses.iter().zip(&mut problems) {
            problems.extend(self.ingress_certificates.problems(ingress));
        }
        let owners = HostOwners::new(take(&mut plan.claims), take(&mut plan.certificates));
        let owners = Arc::new(owners.with_aliases(ingresses));
        proxy.certificates.replace(CertificateSource::Shared(owners.clone()));
        let routes = routes.with_owners(owners.clone());
        routes.report_closed_hosts(ingresses, &mut problems);
        for position in closed {
            problems[*position].clear();
        }
        let closed_routes = routes.closed_routes();
        *self.server.forwarder.rules.write() = (take(&mut plan.tables), routes);
        let requested = requested.take();
        used.extend(requested.iter().filter(|key| certificate(key).is_some()).cloned());
        proxy.secrets.send_if_modified(|published| std::mem::replace(published, used) != *published);
        self.awaits_secrets =
            std::mem::replace(&mut self.tls_secret_keys, requested) != self.tls_secret_keys && by_name;
        let problems = problems_by_object(ingresses, problems).chain(owners.conflicts()).chain(closed_routes);
        let denials = denied_routes(&plan, &destinations);
        (plan, problems.chain(destinations.take_refusals()).chain(denials).collect())
    }

    /// Records the pending listeners that this proxy now serves: for its next rebuild if it leads, or else for the leader.
    fn confirm_listeners(&mut self, pending: &[PendingListener], peers: Option<&Peers>, changed: &Notify) {
        let Some(sockets) = &self.gateway_listeners else { return };
        let forwarded = self.proxy.forwarded_ports.as_ref().map(|ports| ports.borrow());
        let is_served = |listener: &&PendingListener| {
            listener.path.as_ref().is_none_or(|path| sockets.serves(path, forwarded.as_deref()))
        };
        let confirmed = BTreeSet::from_iter(pending.iter().filter(is_served).map(|it| it.id.clone()));

        let mut report = BTreeSet::new();
        if peers.is_some_and(|peers| !peers.leads) {
            report.extend(confirmed.iter().take(MAX_CONFIRMED).cloned());
        } else if !confirmed.is_subset(&self.confirmed) {
            changed.notify_one();
        }

        self.confirmed = confirmed;
        self.proxy
            .confirmed_listeners
            .send_if_modified(|published| std::mem::replace(published, report) != *published);
    }

    /// Creates the authorizer of one rebuild, after starting or stopping the watch of pods.
    async fn authorizer(&mut self, changed: &Arc<Notify>) -> BackendAddressAuthorizer {
        let mut caches = self.state.caches.clone();
        let running = self.pod_watch.take();
        let unverified = caches.unverified_ips(&self.proxy.config);
        if !unverified.is_empty() {
            let watch = match running {
                Some(watch) => watch,
                None => PodWatch::start(&self.proxy.client, changed.clone()).await,
            };
            watch.pods.track(unverified);
            caches.pods = watch.pods.clone();
            self.pod_watch = Some(watch);
        }
        BackendAddressAuthorizer::new(caches, &self.proxy.config, self.ports)
            .with_policy_check(self.proxy.policy_check.clone())
    }

    async fn watch_ca_bundles(&mut self, changed: &Arc<Notify>) {
        let mut used = self.state.ca_config_maps();
        let watches = &mut self.gateway_cache.config_maps;
        watches.watch(used.clone(), &self.proxy.client, changed).await;
        used.retain(|key| watches.ca_bundle(key).is_some());
        self.proxy.config_maps.send_if_modified(|published| std::mem::replace(published, used) != *published);
    }

    /// Writes Gateway Services, EndpointSlices and statuses. Returns whether all writes succeeded.
    async fn write(
        &mut self,
        ingresses: &[Arc<Ingress>],
        plan: &GatewayDesiredState,
        peers: Option<&Peers>,
    ) -> bool {
        let config = &self.proxy.config;
        let writer = ApiWriter(self.proxy.client.clone());
        let mut succeeded = true;
        if let Some((gateway_listeners, ip)) = self.gateway_listeners.as_mut().zip(config.gateway_endpoint) {
            let own_endpoint = || json!([{"addresses": [ip], "conditions": {"ready": true}}]);
            let endpoints = peers.map_or_else(own_endpoint, |peers| peers.endpoints(ip));
            succeeded = gateway_listeners
                .reconcile(&plan.services, &self.state.caches.services.list(), (&endpoints, &writer))
                .await;
            if config.announce {
                succeeded &=
                    gateway_listeners.publish_sockets(self.ports, self.state, (&endpoints, &writer)).await;
            }
        }
        let addresses = peers.map_or_else(|| config.addresses.clone(), Peers::addresses);
        succeeded
            & writer.update_ingress_statuses(ingresses, &addresses).await
            & writer.update_gateway_statuses(&plan.statuses).await
    }
}

/// Returns the Secrets that the access checks need.
fn auth_secrets(ingresses: &[Arc<Ingress>]) -> BTreeSet<Key> {
    ingresses
        .iter()
        .filter(|ingress| !is_canary(ingress))
        .flat_map(|ingress| auth_secret(ingress).into_iter().chain(ca_secret(ingress)))
        .collect()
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

fn problems_by_object(
    ingresses: &[Arc<Ingress>],
    problems: Vec<Vec<WarningEvent>>,
) -> impl Iterator<Item = (ObjectReference, WarningEvent)> {
    let each = ingresses.iter().zip(problems);
    each.flat_map(|(ingress, problems)| {
        problems.into_iter().map(|problem| (ingress.object_ref(&()), problem))
    })
}
