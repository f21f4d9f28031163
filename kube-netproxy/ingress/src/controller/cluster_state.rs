//! The informer caches of the objects that the ingress proxy watches.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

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
/// How long the first route build waits for ListenerSets. They affect only statuses, so a client that may not list
/// them must still serve the routes.
const LISTENER_SET_TIMEOUT: Duration = Duration::from_secs(2);

// The seeds for the jitter of the watches' backoff. Their values are arbitrary.
const INGRESS_SEED: u64 = 11;
const GATEWAY_SEED: u64 = 12;
const NAMESPACE_SEED: u64 = 12;
const POLICY_SEED: u64 = 13;
const NODE_SEED: u64 = 15;

/// The informers for all objects that the ingress proxy watches.
#[derive(Default)]
pub(crate) struct IngressInformers {
    pub(crate) ingresses: Informer<Ingress>,
    pub(crate) classes: Informer<IngressClass>,
    pub(crate) caches: DestinationInformers,
    /// All TLS Secrets. Empty with [`Config::secrets_by_name`].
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

/// The parsed certificates, compiled regexes and CA bundles of Gateways and routes, reused across rebuilds.
#[derive(Default)]
pub(crate) struct GatewayCaches {
    certificates: CertificateCache,
    patterns: RegexCache,
    pub(crate) config_maps: ConfigMapWatches,
}

/// The inputs of a Gateway plan that describe the running proxies, and not the cluster's objects.
#[derive(Clone, Copy)]
pub(crate) struct ProxyState<'a> {
    pub(crate) ports: SharedListenerPorts,
    /// The addresses at which the shared sockets are reachable.
    pub(crate) addresses: &'a [IpAddr],
    pub(crate) replicas: Replicas<'a>,
}

impl IngressInformers {
    /// Runs the watches that `config` calls for, notifying `changed` on every change. Never returns.
    pub(crate) async fn run_informers(&self, client: &Client, config: &Config, changed: &Arc<Notify>) {
        let caches = &self.caches;

        let secrets = async {
            if !config.secrets_by_name {
                let source = Source::all::<Secret>(client.clone(), INGRESS_SEED);
                run_informer(&self.secrets, source.fields("type=kubernetes.io/tls"), changed).await;
            }
        };
        let gateways = async {
            if config.gateways {
                tokio::join!(
                    self.gateways.run_informers(client, changed),
                    watch_kind(&caches.grants, client, changed),
                );
            }
        };
        // Both listeners and NetworkPolicies select namespaces by their labels.
        let namespaces = async {
            if config.gateways || config.network_policies {
                let source = Source::all::<Namespace>(client.clone(), NAMESPACE_SEED);
                run_informer(&caches.namespaces, source, changed).await;
            }
        };
        let policies = async {
            if config.network_policies {
                let source = Source::all::<NetworkPolicy>(client.clone(), POLICY_SEED);
                run_informer(&caches.policies, source, changed).await;
            }
        };
        let nodes = async {
            if config.learns_cluster_networks() {
                self.watch_nodes(client, changed).await;
            }
        };

        tokio::join!(
            run_informer(&self.ingresses, Source::all::<Ingress>(client.clone(), INGRESS_SEED), changed),
            run_informer(&self.classes, Source::all::<IngressClass>(client.clone(), INGRESS_SEED), changed),
            run_informer(&caches.services, Source::all::<Service>(client.clone(), INGRESS_SEED), changed),
            run_informer(&caches.slices, Source::all::<EndpointSlice>(client.clone(), INGRESS_SEED), changed),
            secrets,
            gateways,
            namespaces,
            policies,
            nodes,
        );
    }

    async fn watch_nodes(&self, client: &Client, changed: &Arc<Notify>) {
        let nodes = &self.caches.nodes;

        // A cached Node has only its networks and addresses, so updates of its other fields cause no rebuild.
        let notify = changed.clone();
        nodes.on_change(move |change| {
            let is_relevant = match (&change.old, &change.new) {
                (Some(old), Some(new)) => old.spec != new.spec || old.status != new.status,
                _ => true,
            };
            if is_relevant {
                notify.notify_one();
            }
        });

        let source = Source::all::<Node>(client.clone(), NODE_SEED);
        tokio::join!(nodes.follow(source, decode_node_networks), notify_when_synced(nodes, changed));
    }

    /// Waits until the caches that the first routes depend on have synced.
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

        // The client may lack the permission to read these, which must not keep the other backends from being served.
        if config.network_policies {
            let synced = tokio::time::timeout(POLICY_TIMEOUT, self.wait_for_policies(config)).await;
            if synced.is_err() {
                tracing::debug!("building routes before NetworkPolicies, namespaces and Nodes have synced");
            }
        }
    }

    async fn wait_for_policies(&self, config: &Config) {
        self.caches.policies.settled().await;
        self.caches.namespaces.settled().await;
        if config.learns_cluster_networks() {
            self.caches.nodes.settled().await;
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
        proxy: ProxyState<'_>,
        destinations: &BackendAddressAuthorizer,
        find_secret: &dyn Fn(&Key) -> Option<Arc<Secret>>,
        caches: &mut GatewayCaches,
    ) -> GatewayDesiredState {
        if !config.gateways {
            return GatewayDesiredState::default();
        }

        let dedicated_ports = match &config.gateway_ports {
            Some(range) => range.len().min(MAX_GATEWAY_SOCKETS),
            None => MAX_GATEWAY_SOCKETS,
        };

        // The plan's lookups are `Fn`, so they fill the caches through cells.
        caches.patterns.next_generation();
        let patterns = RefCell::new(&mut caches.patterns);
        let certificates = RefCell::new(&mut caches.certificates);
        let used_secrets = RefCell::new(BTreeSet::new());

        let gateways = &self.gateways;
        let plan = build_plan(&GatewayReconcileInput {
            controller: &config.controller,
            addresses: proxy.addresses,
            ports: proxy.ports,
            dedicated_addresses: config.gateway_endpoint.is_some(),
            dedicated_ports,
            namespace_bytes: config.namespace_bytes,
            replicas: proxy.replicas,
            now: Timestamp::now(),
            classes: gateways.classes.list(),
            gateways: gateways.gateways.list(),
            routes: gateways.routes(),
            tls_policies: gateways.tls_policies.list(),
            listener_sets: gateways.listener_sets.list(),
            grants: self.caches.grants.list(),
            labels: &|namespace| self.namespace_labels(namespace),
            find: &|namespace, name| destinations.find(namespace, name),
            pattern: &|text| patterns.borrow_mut().get(text),
            ca_bundle: &|key| caches.config_maps.ca_bundle(key),
            certificate: &|key| {
                let secret = find_secret(key);
                if secret.is_some() {
                    used_secrets.borrow_mut().insert(key.clone());
                }
                certificates.borrow_mut().get(key, secret.as_deref())
            },
        });

        certificates.borrow_mut().retain(|key| used_secrets.borrow().contains(key));
        plan
    }

    fn namespace_labels(&self, name: &str) -> BTreeMap<String, String> {
        let namespace = self.caches.namespaces.get(&Key::cluster(name));
        namespace.and_then(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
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

        // A plan without the ListenerSets removes the refusals from the statuses of the routes that name them.
        let synced = tokio::time::timeout(LISTENER_SET_TIMEOUT, self.listener_sets.settled()).await;
        if synced.is_err() {
            tracing::debug!("building routes before ListenerSets have synced");
        }
    }

    /// Returns the routes of all kinds.
    fn routes(&self) -> Vec<GatewayRoute> {
        let mut routes = list_routes(&self.http_routes);
        routes.extend(list_routes(&self.grpc_routes));
        routes.extend(list_routes(&self.tls_routes));
        routes.extend(list_routes(&self.tcp_routes));
        routes.extend(list_routes(&self.udp_routes));
        routes
    }
}

fn list_routes<S: RouteSpec>(informer: &Informer<GatewayApiObject<S>>) -> Vec<GatewayRoute> {
    informer.list().iter().map(|route| GatewayRoute::from(&**route)).collect()
}

/// Runs the informer of a Gateway API kind. Never returns.
async fn watch_kind<S: GatewayApiSpec>(
    informer: &Informer<GatewayApiObject<S>>,
    client: &Client,
    changed: &Arc<Notify>,
) {
    run_informer(informer, Source::all::<GatewayApiObject<S>>(client.clone(), GATEWAY_SEED), changed).await;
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

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    fn synced_except_listener_sets() -> GatewayInformers {
        let informers = GatewayInformers::default();
        informers.classes.replace(Vec::new(), 1);
        informers.gateways.replace(Vec::new(), 1);
        informers.http_routes.replace(Vec::new(), 1);
        informers.grpc_routes.replace(Vec::new(), 1);
        informers.tls_routes.replace(Vec::new(), 1);
        informers.tcp_routes.replace(Vec::new(), 1);
        informers.udp_routes.replace(Vec::new(), 1);
        informers.tls_policies.replace(Vec::new(), 1);
        informers
    }

    #[tokio::test(start_paused = true)]
    async fn gateway_sync_waits_for_listener_sets() {
        let informers = synced_except_listener_sets();
        let mut sync = pin!(informers.wait_for_sync());
        assert_eq!(sync.as_mut().now_or_never(), None);

        informers.listener_sets.replace(Vec::new(), 1);
        assert_eq!(sync.now_or_never(), Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn gateway_sync_ends_if_listener_sets_cannot_be_listed() {
        let informers = synced_except_listener_sets();
        tokio::time::timeout(Duration::from_secs(60), informers.wait_for_sync()).await.unwrap();
    }
}
