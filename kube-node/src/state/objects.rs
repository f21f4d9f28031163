//! Fetches and watches the ConfigMaps, Secrets, ClusterTrustBundles and Services that pods reference.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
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
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::pod_data::PodDataLimiter;
use crate::{Error, Result, pod::byte_budget::ENTRY_OVERHEAD};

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

/// The objects that a container or a volume refers to. A ConfigMap or Secret that does not exist is absent.
#[derive(Debug, Default)]
pub(crate) struct ReferencedObjects {
    /// The ConfigMaps by name, without their metadata.
    pub(crate) config_maps: BTreeMap<String, ConfigMap>,
    /// The Secrets by name, without their metadata.
    pub(crate) secrets: BTreeMap<String, Secret>,
    pub(crate) trust_bundles: Vec<TrustBundle>,
    /// Limits how many of these a namespace has in memory.
    _permit: Option<OwnedSemaphorePermit>,
}

/// Returns the keys of a ConfigMap with their values, text and binary.
pub(crate) fn config_map_entries(map: &ConfigMap) -> impl Iterator<Item = (&str, &[u8])> {
    let text = map.data.iter().flatten().map(|(key, value)| (key.as_str(), value.as_bytes()));
    let binary = map.binary_data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()));
    text.chain(binary)
}

pub(crate) fn secret_entries(secret: &Secret) -> impl Iterator<Item = (&str, &[u8])> {
    secret.data.iter().flatten().map(|(key, value)| (key.as_str(), value.0.as_slice()))
}

/// Returns the memory that the entries of a ConfigMap or Secret take.
pub(crate) fn entries_size<'a>(entries: impl Iterator<Item = (&'a str, &'a [u8])>) -> usize {
    entries.map(|(key, value)| key.len() + value.len() + ENTRY_OVERHEAD).sum()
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

    /// Fetches objects within the limits of `limiter`. The result holds one of the namespace's permits, so it must
    /// be dropped before waiting for a plugin, a runtime or another fetch.
    pub(crate) async fn fetch(
        &self,
        namespace: &str,
        references: BTreeSet<ObjectDependency>,
        limiter: &PodDataLimiter,
    ) -> Result<ReferencedObjects> {
        let mut objects = ReferencedObjects::default();
        if references.is_empty() {
            return Ok(objects);
        }

        objects._permit = limiter.fetch_permit(namespace).await;
        let mut budget = limiter.budget("the referenced ConfigMaps and Secrets");
        for reference in references {
            match reference {
                ObjectDependency::ConfigMap(name) => {
                    let Some(map) = self.config_map(namespace, &name).await? else { continue };
                    budget.take(entries_size(config_map_entries(&map)))?;
                    objects.config_maps.insert(name, ConfigMap { metadata: ObjectMeta::default(), ..map });
                }
                ObjectDependency::Secret(name) => {
                    let Some(secret) = self.secret(namespace, &name).await? else { continue };
                    budget.take(entries_size(secret_entries(&secret)))?;
                    objects.secrets.insert(name, Secret { metadata: ObjectMeta::default(), ..secret });
                }
                ObjectDependency::TrustBundles => objects.trust_bundles = self.trust_bundles().await?,
            }
        }
        Ok(objects)
    }

    async fn config_map(&self, namespace: &str, name: &str) -> Result<Option<ConfigMap>> {
        Ok(Api::namespaced(self.client.clone(), namespace).get_opt(name).await?)
    }

    pub(crate) async fn secret(&self, namespace: &str, name: &str) -> Result<Option<Secret>> {
        Ok(Api::namespaced(self.client.clone(), namespace).get_opt(name).await?)
    }

    async fn trust_bundles(&self) -> Result<Vec<TrustBundle>> {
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
        if namespace != "default"
            && let Some(api_server) = self.services.get(&Key::new("default", "kubernetes"))
        {
            services.push(api_server);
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

        // A watch stops with its last subscriber, but leaves its entry behind.
        watched.retain(|_, watch| watch.strong_count() > 0);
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
        let watches = sources.into_iter().map(|source| count_changes(source, sender.clone()));
        let watches = futures::future::join_all(watches);

        let task = tokio::spawn(async move {
            watches.await;
        });
        Self { version, _watch: AbortOnDropHandle::new(task) }
    }
}

/// Increments `version` for each change of the objects of `source`.
async fn count_changes(source: Source, version: watch::Sender<u64>) {
    let objects = Informer::default();
    objects.on_change(move |_| version.send_modify(|version| *version += 1));
    objects.follow(source.metadata_only(), decode_metadata).await;
}
