//! What is known of the cluster.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use futures::future::OptionFuture;
use k8s_openapi::api::core::v1::{Namespace, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube_ctrl_informer::{Cached, Informer, Key, Source, decode};
use tokio::sync::Notify;

use crate::gateway::{
    ClassSpec, GatewaySpec, GrantSpec, GrpcRouteSpec, HttpRouteSpec, Object, Patterns, Plan, Ports, Route,
    Scene, plan,
};
use crate::secrets::Read;
use crate::{Config, Found};

/// The index of slices by `namespace/service`.
const BY_SERVICE: &str = "service";

/// What is known of the cluster.
#[derive(Default)]
pub(crate) struct World {
    pub(crate) ingresses: Informer<Ingress>,
    pub(crate) classes: Informer<IngressClass>,
    pub(crate) services: Informer<Service>,
    slices: Informer<EndpointSlice>,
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
    namespaces: Informer<Namespace>,
}

/// What Gateways and their routes need, and what is not made anew for every change.
#[derive(Default)]
pub(crate) struct Known {
    read: Read,
    patterns: Patterns,
}

impl World {
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Found {
        let slices = self.slices.by_index(BY_SERVICE, &format!("{namespace}/{name}"));
        (self.services.get(&Key::new(namespace, name)), slices)
    }

    /// Has no end.
    pub(crate) async fn follow(&self, client: &Client, config: &Config, changed: &Arc<Notify>) {
        self.slices.index(BY_SERVICE, |slice| {
            let labels = slice.metadata.labels.as_ref();
            let service = labels.and_then(|labels| labels.get("kubernetes.io/service-name"));
            let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
            service.iter().map(|service| format!("{namespace}/{service}")).collect()
        });
        let seed = 11;
        let secrets = Source::all::<Secret>(client.clone(), seed).fields("type=kubernetes.io/tls");
        tokio::join!(
            keep(&self.ingresses, Source::all::<Ingress>(client.clone(), seed), changed),
            keep(&self.classes, Source::all::<IngressClass>(client.clone(), seed), changed),
            keep(&self.services, Source::all::<Service>(client.clone(), seed), changed),
            keep(&self.slices, Source::all::<EndpointSlice>(client.clone(), seed), changed),
            OptionFuture::from((!config.secrets_by_name).then(|| keep(&self.secrets, secrets, changed))),
            OptionFuture::from(config.gateways.then(|| self.gateways.follow(client, changed))),
        );
    }

    pub(crate) async fn settled(&self, config: &Config) {
        tokio::join!(
            self.ingresses.settled(),
            self.classes.settled(),
            self.services.settled(),
            self.slices.settled(),
        );
        if !config.secrets_by_name {
            self.secrets.settled().await;
        }
        if config.gateways {
            self.gateways.settled().await;
        }
    }

    /// What follows from Gateways and their routes.
    pub(crate) fn plan(
        &self,
        config: &Config,
        (ports, addresses): (Ports, &[IpAddr]),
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
                let namespace = gateways.namespaces.get(&Key::cluster(namespace));
                namespace.and_then(|namespace| namespace.metadata.labels.clone()).unwrap_or_default()
            },
            find: &|namespace, name| self.find(namespace, name),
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
            keep(&self.namespaces, Source::all::<Namespace>(client.clone(), seed), changed),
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
            self.namespaces.settled(),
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
