//! The informer caches of the objects that the ingress proxy watches.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::{Namespace, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Client, Resource};
use kube_ctrl_informer::{Cached, Informer, Key, Source};
use tokio::sync::Notify;

use super::watches::{ConfigMapWatches, decode_trimmed, is_list_forbidden};
use crate::backends::destinations::{BackendAddressAuthorizer, DestinationInformers};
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
/// How long the first route build waits for NetworkPolicies, which an older control plane may not permit the
/// proxy to list.
const POLICY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a kind that has not synced is checked for missing permissions.
const PERMISSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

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
        let DestinationInformers { services, slices, namespaces, .. } = &self.caches;
        let namespaces = || run_informer(namespaces, Source::all::<Namespace>(client.clone(), 12), changed);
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
            OptionFuture::from(config.network_policies.then(|| self.watch_policies(client, changed))),
        );
    }

    async fn watch_policies(&self, client: &Client, changed: &Arc<Notify>) {
        let policies = &self.caches.policies;
        // An empty initial list triggers no change event, so notify explicitly once it has synced.
        let listed = async {
            policies.synced().await;
            changed.notify_one();
        };
        tokio::join!(
            run_informer(policies, Source::all::<NetworkPolicy>(client.clone(), 13), changed),
            listed
        );
    }

    pub(crate) async fn wait_for_sync(&self, client: &Client, config: &Config) {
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
            self.gateways.wait_for_sync(client).await;
            self.caches.grants.settled().await;
        }
        if config.gateways || config.network_policies {
            self.caches.namespaces.settled().await;
        }
        if config.network_policies {
            let _ = tokio::time::timeout(POLICY_TIMEOUT, self.caches.policies.settled()).await;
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
    async fn wait_for_sync(&self, client: &Client) {
        tokio::join!(
            self.classes.settled(),
            self.gateways.settled(),
            self.http_routes.settled(),
            self.grpc_routes.settled(),
            settled_or_forbidden(&self.tls_routes, client),
            settled_or_forbidden(&self.tcp_routes, client),
            settled_or_forbidden(&self.udp_routes, client),
            settled_or_forbidden(&self.tls_policies, client),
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

/// Waits for a kind that roles written for an earlier release do not cover. A timeout would not do: with a
/// slow API server, backends that have a BackendTLSPolicy would get plaintext.
async fn settled_or_forbidden<S: GatewayApiSpec>(informer: &Informer<GatewayApiObject<S>>, client: &Client) {
    while tokio::time::timeout(PERMISSION_CHECK_INTERVAL, informer.settled()).await.is_err() {
        if is_list_forbidden(client, GatewayApiObject::<S>::url_path(&(), None), ListParams::default()).await
        {
            return;
        }
    }
}

/// Runs an informer, notifying `changed` on every change. Never returns.
async fn run_informer<K>(informer: &Informer<K>, source: Source, changed: &Arc<Notify>)
where
    K: Cached + Resource + serde::de::DeserializeOwned,
{
    let changed = changed.clone();
    informer.on_change(move |_| changed.notify_one());
    informer.follow(source, decode_trimmed::<K>).await;
}
