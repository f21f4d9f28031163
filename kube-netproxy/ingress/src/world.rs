//! What is known of the cluster.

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
use crate::destinations::{Caches, Destinations};
use crate::gateway::{
    ClassSpec, GatewaySpec, GrantSpec, GrpcRouteSpec, HttpRouteSpec, Object, Patterns, Plan, Ports, Route,
    Scene, plan,
};
use crate::secrets::Read;

/// How long the first routes wait for NetworkPolicies, which an earlier control plane may not let the proxy read.
const POLICY_TIMEOUT: Duration = Duration::from_secs(2);

/// What is known of the cluster.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) ingresses: Informer<Ingress>,
    pub(crate) classes: Informer<IngressClass>,
    pub(crate) caches: Caches,
    pub(crate) secrets: Informer<Secret>,
    gateways: Gateways,
}

/// What counts for Gateways alone.
#[derive(Default)]
struct Gateways {
    classes: Informer<Object<ClassSpec>>,
    gateways: Informer<Object<GatewaySpec>>,
    http_routes: Informer<Object<HttpRouteSpec>>,
    grpc_routes: Informer<Object<GrpcRouteSpec>>,
    grants: Informer<Object<GrantSpec>>,
}

/// What Gateways and their routes need, and what is not made anew for every change.
#[derive(Default)]
pub(crate) struct Known {
    read: Read,
    patterns: Patterns,
}

impl World {
    /// Has no end.
    pub(crate) async fn follow(&self, client: &Client, config: &Config, changed: &Arc<Notify>) {
        let Caches { services, slices, namespaces, .. } = &self.caches;
        let namespaces = || keep(namespaces, Source::all::<Namespace>(client.clone(), 12), changed);
        let seed = 11;
        let secrets = Source::all::<Secret>(client.clone(), seed).fields("type=kubernetes.io/tls");
        tokio::join!(
            keep(&self.ingresses, Source::all::<Ingress>(client.clone(), seed), changed),
            keep(&self.classes, Source::all::<IngressClass>(client.clone(), seed), changed),
            keep(services, Source::all::<Service>(client.clone(), seed), changed),
            keep(slices, Source::all::<EndpointSlice>(client.clone(), seed), changed),
            OptionFuture::from((!config.secrets_by_name).then(|| keep(&self.secrets, secrets, changed))),
            OptionFuture::from(config.gateways.then(|| self.gateways.follow(client, changed))),
            OptionFuture::from((config.gateways || config.network_policies).then(namespaces)),
            OptionFuture::from(config.network_policies.then(|| self.follow_policies(client, changed))),
        );
    }

    async fn follow_policies(&self, client: &Client, changed: &Arc<Notify>) {
        let policies = &self.caches.policies;
        // An empty list is no change of any object.
        let listed = async {
            policies.synced().await;
            changed.notify_one();
        };
        tokio::join!(keep(policies, Source::all::<NetworkPolicy>(client.clone(), 13), changed), listed);
    }

    pub(crate) async fn settled(&self, config: &Config) {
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
            self.gateways.settled().await;
        }
        if config.gateways || config.network_policies {
            self.caches.namespaces.settled().await;
        }
        if config.network_policies {
            let _ = tokio::time::timeout(POLICY_TIMEOUT, self.caches.policies.settled()).await;
        }
    }

    /// What follows from Gateways and their routes.
    pub(crate) fn plan(
        &self,
        config: &Config,
        (ports, addresses): (Ports, &[IpAddr]),
        destinations: &Destinations,
        secret: &dyn Fn(&Key) -> Option<Arc<Secret>>,
        known: &mut Known,
    ) -> Plan {
        if !config.gateways {
            return Plan::default();
        }
        let used = RefCell::new(BTreeSet::new());
        known.patterns.turn();
        let (read, patterns) = (RefCell::new(&mut known.read), RefCell::new(&mut known.patterns));
        let gateways = &self.gateways;
        let http = gateways.http_routes.list();
        let grpc = gateways.grpc_routes.list();
        let routes = http.iter().map(|route| Route::from(&**route));
        let plan = plan(&Scene {
            controller: &config.controller,
            addresses,
            ports,
            has_fronts: config.gateway_endpoint.is_some(),
            now: Timestamp::now(),
            classes: gateways.classes.list(),
            gateways: gateways.gateways.list(),
            routes: routes.chain(grpc.iter().map(|route| Route::from(&**route))).collect(),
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
                read.borrow_mut().one(key, &secret)
            },
        });
        read.borrow_mut().retain(|key| used.borrow().contains(key));
        plan
    }
}

impl Gateways {
    async fn follow(&self, client: &Client, changed: &Arc<Notify>) {
        let seed = 12;
        tokio::join!(
            keep(&self.classes, Source::all::<Object<ClassSpec>>(client.clone(), seed), changed),
            keep(&self.gateways, Source::all::<Object<GatewaySpec>>(client.clone(), seed), changed),
            keep(&self.http_routes, Source::all::<Object<HttpRouteSpec>>(client.clone(), seed), changed),
            keep(&self.grpc_routes, Source::all::<Object<GrpcRouteSpec>>(client.clone(), seed), changed),
            keep(&self.grants, Source::all::<Object<GrantSpec>>(client.clone(), seed), changed),
        );
    }

    /// Waits until each kind has been listed, or is known to be missing.
    async fn settled(&self) {
        tokio::join!(
            self.classes.settled(),
            self.gateways.settled(),
            self.http_routes.settled(),
            self.grpc_routes.settled(),
            self.grants.settled(),
        );
    }
}

/// Keeps a cache up to date, without end.
async fn keep<K>(informer: &Informer<K>, source: Source, changed: &Arc<Notify>)
where
    K: Cached + serde::de::DeserializeOwned,
{
    let changed = changed.clone();
    informer.on_change(move |_| changed.notify_one());
    informer.follow(source, decode::<K>).await;
}
