//! Fetches and watches the ConfigMaps, Secrets, ClusterTrustBundles and Services that pods reference.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::{ConfigMap, Secret, Service},
};
use kube::{
    Api, Client, Resource,
    api::{ListParams, ObjectMeta, Request},
};
use kube_ctrl_informer::{Informer, Key, Source, decode, decode_metadata, seed_for};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{Error, Result};

/// The API paths of ClusterTrustBundles, preferred version first.
const TRUST_BUNDLE_PATHS: [&str; 2] = [
    "/apis/certificates.k8s.io/v1/clustertrustbundles",
    "/apis/certificates.k8s.io/v1beta1/clustertrustbundles",
];

/// A ClusterTrustBundle, defined here because not every version of `k8s-openapi` has the type.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TrustBundle {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: TrustBundleSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TrustBundleSpec {
    pub(crate) signer_name: String,
    pub(crate) trust_bundle: String,
}

/// An object that a pod depends on: a ConfigMap or Secret by name, or all ClusterTrustBundles.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ObjectDependency {
    ConfigMap(String),
    Secret(String),
    TrustBundles,
}

/// A watch that counts the changes of one referenced object. The watch stops when this is dropped.
#[derive(Debug)]
pub(crate) struct ObjectWatch {
    pub(crate) version: watch::Receiver<u64>,
    _watch: AbortOnDropHandle<()>,
}

type ObjectWatchMap = Mutex<HashMap<(String, ObjectDependency), Weak<ObjectWatch>>>;

/// Fetches and watches the objects that pods reference. All pods on the node share one watch per object.
#[derive(Clone)]
pub(crate) struct ReferencedObjectManager {
    client: Client,
    watched: Arc<ObjectWatchMap>,
    services: Informer<Service>,
    seed: u64,
}

impl ReferencedObjectManager {
    /// Starts the cluster-wide Service watch, which is needed for containers' service link variables.
    pub(crate) fn new(client: Client, node: &str, shutdown: CancellationToken) -> Self {
        let services = Informer::default();
        let seed = seed_for(node);
        let cache = services.clone();
        let source = Source::all::<Service>(client.clone(), seed);
        tokio::spawn(async move { shutdown.run_until_cancelled(cache.follow(source, decode)).await });
        Self { client, watched: Arc::default(), services, seed }
    }

    pub(crate) async fn config_map(&self, namespace: &str, name: &str) -> Result<Option<ConfigMap>> {
        Ok(Api::namespaced(self.client.clone(), namespace).get_opt(name).await?)
    }

    pub(crate) async fn secret(&self, namespace: &str, name: &str) -> Result<Option<Secret>> {
        Ok(Api::namespaced(self.client.clone(), namespace).get_opt(name).await?)
    }

    pub(crate) async fn trust_bundles(&self) -> Result<Vec<TrustBundle>> {
        #[derive(Deserialize)]
        struct TrustBundleList {
            items: Vec<TrustBundle>,
        }
        for path in TRUST_BUNDLE_PATHS {
            let request =
                Request::new(path).list(&ListParams::default()).map_err(kube::Error::BuildRequest)?;
            match self.client.request::<TrustBundleList>(request).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                response => return Ok(response?.items),
            }
        }
        Err(Error::Failed("the API server does not serve ClusterTrustBundles".to_owned()))
    }

    /// Returns the Services in a namespace, plus the `kubernetes` Service.
    pub(crate) async fn services(&self, namespace: &str) -> Vec<Arc<Service>> {
        self.services.synced().await;
        let mut services = self.services.in_namespace(namespace);
        if namespace != "default" {
            services.extend(self.services.get(&Key::new("default", "kubernetes")));
        }
        services
    }

    /// Subscribes to future changes of a ConfigMap, a Secret or the ClusterTrustBundles.
    pub(crate) fn changes(&self, namespace: &str, reference: &ObjectDependency) -> Arc<ObjectWatch> {
        let namespace = if *reference == ObjectDependency::TrustBundles { "" } else { namespace };
        let key = (namespace.to_owned(), reference.clone());
        let mut watched = self.watched.lock();
        if let Some(existing) = watched.get(&key).and_then(Weak::upgrade) {
            return existing;
        }
        watched.retain(|_, w| w.strong_count() > 0);
        let changes = Arc::new(match reference {
            ObjectDependency::ConfigMap(name) => self.watch_one::<ConfigMap>(namespace, name),
            ObjectDependency::Secret(name) => self.watch_one::<Secret>(namespace, name),
            ObjectDependency::TrustBundles => ObjectWatch::spawn(
                TRUST_BUNDLE_PATHS.map(|path| Source::new(self.client.clone(), path, self.seed)).into(),
            ),
        });
        watched.insert(key, Arc::downgrade(&changes));
        changes
    }

    fn watch_one<K>(&self, namespace: &str, name: &str) -> ObjectWatch
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        let source = Source::new(self.client.clone(), K::url_path(&(), Some(namespace)), self.seed);
        ObjectWatch::spawn(vec![source.fields(format!("metadata.name={name}"))])
    }
}

impl ObjectWatch {
    /// Starts metadata-only watches, so that malformed object content cannot break them.
    fn spawn(sources: Vec<Source>) -> Self {
        let (sender, version) = watch::channel(0);
        let follow = move |source: Source| {
            let objects = Informer::default();
            let sender = sender.clone();
            objects.on_change(move |_| sender.send_modify(|version| *version += 1));
            async move { objects.follow(source.metadata_only(), decode_metadata).await }
        };
        let task = futures::future::join_all(sources.into_iter().map(follow));
        Self { version, _watch: AbortOnDropHandle::new(tokio::spawn(async { drop(task.await) })) }
    }
}
