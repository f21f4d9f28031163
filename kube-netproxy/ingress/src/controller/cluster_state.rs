//! The informer caches of the objects that the ingress proxy watches.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join3};
use k8s_openapi::api::core::v1::{Namespace, Node, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use k8s_openapi::jiff::Timestamp;
use kube::{Client, Resource};
use kube_ctrl_informer::{Cached, Informer, Key, Source};
use tokio::sync::Notify;

use super::watches::{ConfigMapWatches, decode_trimmed};
use crate::backends::destinations::{BackendAddressAuthorizer, DestinationInformers, decode_node_networks};
use crate::config::Config;
use crate::protocol::listener_key::SharedListenerPorts;
use crate::resources::gateway_api::{
    BackendTlsPolicy, GatewayApiObject, GatewayApiSpec, GatewayClassSpec, GatewaySpec, GrpcRouteSpec,
    HttpRouteSpec, ListenerSetSpec, TcpRouteSpec, TlsRouteSpec, UdpRouteSpec,
};
use crate::routing::gateway::{
    GatewayDesiredState, GatewayReconcileInput, GatewayRoute, RegexCache, Replicas, RouteSpec, build_plan,
    ca_config_maps,
};
use crate::routing::secrets::CertificateCache;

/// Maximum number of Gateway sockets, so that users who can create Gateways cannot exhaust the process's file
/// descriptors.
const MAX_GATEWAY_SOCKETS: usize = 512;
/// How long the first route build waits for NetworkPolicies, namespaces and Nodes. Without them, it refuses only the
/// backends that depend on them.
const POLICY_TIMEOUT: Duration = Duration::from_secs(2);

/// The informers for all objects that the ingress proxy watches.
#[derive(Default)]
pub(crate) struct IngressInformers {
    pub(crate) ingresses: Informer<Ingress>,
    pub(crate) classes: Informer<IngressClass>,
    pub(crate) caches: DestinationInformers,
    pub(crate) secrets: Informer<Secret>,
    gateways: GatewayInformers,
}

/// The informers for the Gateway API kinds.
#[derive(Default)]
struct GatewayInformers {
    classes: Informer<GatewayApiObject<GatewayClassSpec>>,
    gateways: Informer<GatewayApiObject<GatewaySpec>>,
    http_routes: Informer<GatewayApiObject<HttpRouteSpec>>,
    grpc_routes: Informer<GatewayApiObject<GrpcRouteSpec>>,
    tls_routes: Informer<GatewayApiObject<TlsRouteSpec>>,
    tcp_routes: Informer<GatewayApiObject<TcpRouteSpec>>,
    udp_routes: Informer<GatewayApiObject<UdpRouteSpec>>,
    tls_policies: Informer<BackendTlsPolicy>,
    listener_sets: Informer<GatewayApiObject<ListenerSetSpec>>,
}

/// The parsed certificates and compiled regexes of Gateways and routes, reused across rebuilds.
#[derive(Default)]
pub(crate) struct GatewayCertAndRegexCache {
    certificates: CertificateCache,
    patterns: RegexCache,
    pub(crate) config_maps: ConfigMapWatches,
}

impl IngressInformers {
    /// Runs all watches, notifying `changed` on every change. Never returns.
    pub(crate) async fn run_informers(&self, client: &Client, config: &Config, changed: &Arc<Notify>) {
        let DestinationInformers { services, slices, namespaces, policies, .. } = &self.caches;
        let namespaces = || run_informer(namespaces, Source::all::<Namespace>(client.clone(), 12), changed);
        let policies = || run_informer(policies, Source::all::<NetworkPolicy>(client.clone(), 13), changed);
        let seed = 11;
        let secrets = Source::all::<Secret>(client.clone(), seed).fields("type=kubernetes.io/tls");
        tokio::join!(
            run_informer(&self.ingresses, Source::all::<Ingress>(client.clone(), seed), changed),
            run_informer(&self.classes, Source::all::<IngressClass>(client.clone(), seed), changed),
            run_informer(services, Source::all::<Service>(client.clone(), seed), changed),
            run_informer(slices, Source::all::<EndpointSlice>(client.clone(), seed), changed),
            OptionFuture::from((!config.secrets_by_name).then(|| run_informer(
                &self.secrets,
                secrets,
                changed
            ))),
            OptionFuture::from(config.gateways.then(|| self.gateways.run_informers(client, changed))),
            OptionFuture::from(config.gateways.then(|| watch_kind(&self.caches.grants, client, changed))),
            OptionFuture::from((config.gateways || config.network_policies).then(namespaces)),
            OptionFuture::from(config.network_policies.then(policies)),
            OptionFuture::from(config.learns_cluster_networks().then(|| self.watch_nodes(client, changed))),
        );
    }

    async fn watch_nodes(&self, client: &Client, changed: &Arc<Notify>) {
        let nodes = &self.caches.nodes;
        let notify = changed.clone();
        nodes.on_change(move |change| {
            let versions = change.old.as_ref().zip(change.new.as_ref());
            if versions.is_none_or(|(old, new)| old.spec != new.spec || old.status != new.status) {
                notify.notify_one();
            }
        });
        let source = Source::all::<Node>(client.clone(), 15);
        tokio::join!(nodes.follow(source, decode_node_networks), notify_when_synced(nodes, changed));
    }

    pub(crate) async fn wait_for_sync(&self, config: &Config) {
        tokio::join!(
            self.ingresses.settled(),
            self.classes.settled(),
            self.caches.services.settled(),
            self.caches.slices.settled(),
        );
        if !config.secrets_by_name {
            self.secrets.settled().await;
        }
        if config.gateways {
            self.gateways.wait_for_sync().await;
            self.caches.grants.settled().await;
            self.caches.namespaces.settled().await;
        }
        if config.network_policies {
            let nodes =
                OptionFuture::from(config.learns_cluster_networks().then(|| self.caches.nodes.settled()));
            let all = join3(self.caches.policies.settled(), self.caches.namespaces.settled(), nodes);
            let _ = tokio::time::timeout(POLICY_TIMEOUT, all).await;
        }
    }

    /// Returns the ConfigMaps that BackendTLSPolicies name.
    pub(crate) fn ca_config_maps(&self) -> BTreeSet<Key> {
        self.gateways.tls_policies.list().iter().flat_map(|policy| ca_config_maps(policy)).collect()
    }

    /// Computes the routing tables and status updates for Gateways and their routes.
    pub(crate) fn plan_gateways(
        &self,
        config: &Config,
        (ports, addresses): (SharedListenerPorts, &[IpAddr]),
        replicas: Replicas<'_>,
        destinations: &BackendAddressAuthorizer,
        secret: &dyn Fn(&Key) -> Option<Arc<Secret>>,
        cache: &mut GatewayCertAndRegexCache,
    ) -> GatewayDesiredState {
        if !config.gateways {
            return GatewayDesiredState::default();
        }
        let used = RefCell::new(BTreeSet::new());
        cache.patterns.next_generation();
        let certificates = RefCell::new(&mut cache.certificates);
        let patterns = RefCell::new(&mut cache.patterns);
        let gateways = &self.gateways;
        let plan = build_plan(&GatewayReconcileInput {
            controller: &config.controller,
            addresses,
            ports,
            dedicated_addresses: config.gateway_endpoint.is_some(),
            dedicated_ports: config
                .gateway_ports
                .clone()
                .map_or(MAX_GATEWAY_SOCKETS, |range| range.len().min(MAX_GATEWAY_SOCKETS)),
            namespace_bytes: config.namespace_bytes,
            replicas,
            now: Timestamp::now(),
            classes: gateways.classes.list(),
            gateways: gateways.gateways.list(),
            routes: gateways.routes(),
            tls_policies: gateways.tls_policies.list(),
            listener_sets: gateways.listener_sets.list(),
            grants: self.caches.grants.list(),
            labels: &|namespace| {
                let namespace = self.caches.namespaces.get(&Key::cluster(namespace));
                namespace.and_then(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
            },
            find: &|namespace, name| destinations.find(namespace, name),
            pattern: &|text| patterns.borrow_mut().get(text),
            ca_bundle: &|key| cache.config_maps.ca_bundle(key),
            certificate: &|key| {
                let secret = secret(key);
                used.borrow_mut().extend(secret.is_some().then(|| key.clone()));
                certificates.borrow_mut().get(key, secret.as_deref())
            },
        });
        certificates.borrow_mut().retain(|key| used.borrow().contains(key));
        plan
    }
}

impl GatewayInformers {
    async fn run_informers(&self, client: &Client, changed: &Arc<Notify>) {
        tokio::join!(
            watch_kind(&self.classes, client, changed),
            watch_kind(&self.gateways, client, changed),
            watch_kind(&self.http_routes, client, changed),
            watch_kind(&self.grpc_routes, client, changed),
            watch_kind(&self.tls_routes, client, changed),
            watch_kind(&self.tcp_routes, client, changed),
            watch_kind(&self.udp_routes, client, changed),
            watch_kind(&self.tls_policies, client, changed),
            watch_kind(&self.listener_sets, client, changed),
        );
    }

    /// Waits until each kind has been listed, or its CRD is known to be missing.
    async fn wait_for_sync(&self) {
        tokio::join!(
            self.classes.settled(),
            self.gateways.settled(),
            self.http_routes.settled(),
            self.grpc_routes.settled(),
            self.tls_routes.settled(),
            self.tcp_routes.settled(),
            self.udp_routes.settled(),
            self.tls_policies.settled(),
        );
    }

    fn routes(&self) -> Vec<GatewayRoute> {
        fn of<S: RouteSpec>(informer: &Informer<GatewayApiObject<S>>) -> Vec<GatewayRoute> {
            informer.list().iter().map(|route| GatewayRoute::from(&**route)).collect()
        }
        let kinds = [
            of(&self.http_routes),
            of(&self.grpc_routes),
            of(&self.tls_routes),
            of(&self.tcp_routes),
            of(&self.udp_routes),
        ];
        kinds.into_iter().flatten().collect()
    }
}

async fn watch_kind<S: GatewayApiSpec>(
    informer: &Informer<GatewayApiObject<S>>,
    client: &Client,
    changed: &Arc<Notify>,
) {
    run_informer(informer, Source::all::<GatewayApiObject<S>>(client.clone(), 12), changed).await;
}

/// Runs an informer, notifying `changed` on every change. Never returns.
async fn run_informer<K>(informer: &Informer<K>, source: Source, changed: &Arc<Notify>)
where
    K: Cached + Resource + serde::de::DeserializeOwned,
{
    let notify = changed.clone();
    informer.on_change(move |_| notify.notify_one());
    tokio::join!(informer.follow(source, decode_trimmed::<K>), notify_when_synced(informer, changed));
}

/// Notifies `changed` of the first list, which causes no change event if it is empty.
async fn notify_when_synced<K: Cached + Resource>(informer: &Informer<K>, changed: &Notify) {
    informer.synced().await;
    changed.notify_one();
}
