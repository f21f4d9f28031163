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
use kube::Client;
use kube_ctrl_informer::{Cached, Informer, Key, Source, decode};
use tokio::sync::Notify;

use crate::Config;
use crate::destinations::{BackendAddressAuthorizer, DestinationInformers};
use crate::gateway::{
    GatewayApiObject, GatewayClassSpec, GatewayDesiredState, GatewayReconcileInput, GatewayRoute,
    GatewaySpec, GrpcRouteSpec, HttpRouteSpec, ReferenceGrantSpec, RegexCache, SharedListenerPorts,
    build_plan,
};
use crate::secrets::CertificateCache;

/// How long the first route build waits for NetworkPolicies, which an older control plane may not permit the
/// proxy to list.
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
    grants: Informer<GatewayApiObject<ReferenceGrantSpec>>,
}

/// The parsed certificates and compiled regexes of Gateways and routes, reused across rebuilds.
#[derive(Default)]
pub(crate) struct GatewayCertAndRegexCache {
    certificates: CertificateCache,
    patterns: RegexCache,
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
        }
        if config.gateways || config.network_policies {
            self.caches.namespaces.settled().await;
        }
        if config.network_policies {
            let _ = tokio::time::timeout(POLICY_TIMEOUT, self.caches.policies.settled()).await;
        }
    }

    /// Computes the routing tables and status updates for Gateways and their routes.
    pub(crate) fn plan_gateways(
        &self,
        config: &Config,
        (ports, addresses): (SharedListenerPorts, &[IpAddr]),
        destinations: &BackendAddressAuthorizer,
        secret: &dyn Fn(&Key) -> Option<Arc<Secret>>,
        cache: &mut GatewayCertAndRegexCache,
    ) -> GatewayDesiredState {
        if !config.gateways {
            return GatewayDesiredState::default();
        }
        let used = RefCell::new(BTreeSet::new());
        cache.patterns.next_generation();
        let (certificates, patterns) =
            (RefCell::new(&mut cache.certificates), RefCell::new(&mut cache.patterns));
        let gateways = &self.gateways;
        let http = gateways.http_routes.list();
        let grpc = gateways.grpc_routes.list();
        let routes = http.iter().map(|route| GatewayRoute::from(&**route));
        let plan = build_plan(&GatewayReconcileInput {
            controller: &config.controller,
            addresses,
            ports,
            dedicated_addresses: config.gateway_endpoint.is_some(),
            now: Timestamp::now(),
            classes: gateways.classes.list(),
            gateways: gateways.gateways.list(),
            routes: routes.chain(grpc.iter().map(|route| GatewayRoute::from(&**route))).collect(),
            grants: gateways.grants.list(),
            labels: &|namespace| {
                let namespace = self.caches.namespaces.get(&Key::cluster(namespace));
                namespace.and_then(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
            },
            find: &|namespace, name| destinations.find(namespace, name),
            pattern: &|text| patterns.borrow_mut().get(text),
            certificate: &|key| {
                let secret = secret(key)?;
                used.borrow_mut().insert(key.clone());
                certificates.borrow_mut().get(key, &secret)
            },
        });
        certificates.borrow_mut().retain(|key| used.borrow().contains(key));
        plan
    }
}

impl GatewayInformers {
    async fn run_informers(&self, client: &Client, changed: &Arc<Notify>) {
        let seed = 12;
        tokio::join!(
            run_informer(
                &self.classes,
                Source::all::<GatewayApiObject<GatewayClassSpec>>(client.clone(), seed),
                changed
            ),
            run_informer(
                &self.gateways,
                Source::all::<GatewayApiObject<GatewaySpec>>(client.clone(), seed),
                changed
            ),
            run_informer(
                &self.http_routes,
                Source::all::<GatewayApiObject<HttpRouteSpec>>(client.clone(), seed),
                changed
            ),
            run_informer(
                &self.grpc_routes,
                Source::all::<GatewayApiObject<GrpcRouteSpec>>(client.clone(), seed),
                changed
            ),
            run_informer(
                &self.grants,
                Source::all::<GatewayApiObject<ReferenceGrantSpec>>(client.clone(), seed),
                changed
            ),
        );
    }

    /// Waits until each kind has been listed, or its CRD is known to be missing.
    async fn wait_for_sync(&self) {
        tokio::join!(
            self.classes.settled(),
            self.gateways.settled(),
            self.http_routes.settled(),
            self.grpc_routes.settled(),
            self.grants.settled(),
        );
    }
}

/// Runs an informer, notifying `changed` on every change. Never returns.
async fn run_informer<K>(informer: &Informer<K>, source: Source, changed: &Arc<Notify>)
where
    K: Cached + serde::de::DeserializeOwned,
{
    let changed = changed.clone();
    informer.on_change(move |_| changed.notify_one());
    informer.follow(source, decode::<K>).await;
}
