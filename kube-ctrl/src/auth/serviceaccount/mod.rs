//! Creates the ServiceAccount `default` and the ConfigMap `kube-root-ca.crt` in every namespace.

use crate::config::Config;
use crate::error::Result;
use crate::metrics::MetricSample;
use crate::runner::{Action, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ServiceAccount};
use kube::api::ObjectMeta;
use std::collections::BTreeMap;
use std::sync::Arc;

const DEFAULT_SERVICE_ACCOUNT: &str = "default";
const ROOT_CA_CONFIG_MAP: &str = "kube-root-ca.crt";
const CA_KEY: &str = "ca.crt";
const DESCRIPTION: &str = "kubernetes.io/description";
const DESCRIPTION_TEXT: &str = "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters.";

/// The controller `serviceaccount-controller`: ensures that every active namespace has a `default` ServiceAccount.
#[derive(Debug)]
pub(crate) struct ServiceAccountController {
    namespaces: Informer<Namespace>,
    accounts: Informer<ServiceAccount>,
}

/// The controller `root-ca-cert-publisher`: publishes the cluster's CA bundle in every active namespace.
#[derive(Debug)]
pub(crate) struct RootCaPublisher {
    namespaces: Informer<Namespace>,
    config_maps: Informer<ConfigMap>,
    root_ca: String,
    /// Whether `root_ca` is [`Config::fallback_root_ca`], which leaves an existing ConfigMap alone.
    is_fallback: bool,
}

impl ServiceAccountController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { namespaces: informers.get(), accounts: informers.get() }
    }
}

impl RootCaPublisher {
    /// Creates a controller that publishes the configured CA bundle, if there is one.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let is_fallback = config.root_ca.is_empty();
        let root_ca = if is_fallback { &config.fallback_root_ca } else { &config.root_ca };
        Self {
            namespaces: informers.get(),
            config_maps: informers.get(),
            root_ca: root_ca.clone(),
            is_fallback,
        }
    }
}

fn is_active(namespaces: &Informer<Namespace>, name: &str) -> bool {
    namespaces
        .get(&Key::cluster(name))
        .is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_none())
}

fn metadata(namespace: &str, name: &str) -> ObjectMeta {
    ObjectMeta { namespace: Some(namespace.into()), name: Some(name.into()), ..ObjectMeta::default() }
}

/// Maps a changed object to its namespace's key if the object is called `name`. These controllers are keyed
/// by namespace.
fn namespace_key_if_named(changed: Option<&ObjectMeta>, name: &str) -> Vec<Key> {
    if let Some(meta) = changed
        && meta.name.as_deref() == Some(name)
        && let Some(namespace) = &meta.namespace
    {
        return vec![Key::cluster(namespace.clone())];
    }
    Vec::new()
}

impl Reconcile for ServiceAccountController {
    /// The name of a namespace that lacks the `default` ServiceAccount.
    type View = String;

    fn name(&self) -> &'static str {
        "serviceaccount-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Namespace>();
        // Of a ServiceAccount's changes, only its deletion needs an answer.
        wiring.watch::<ServiceAccount>(|change| match &change.new {
            None => namespace_key_if_named(
                change.old.as_ref().map(|account| &account.metadata),
                DEFAULT_SERVICE_ACCOUNT,
            ),
            Some(_) => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<String>> {
        let exists = self.accounts.get(&Key::new(&key.name, DEFAULT_SERVICE_ACCOUNT)).is_some();
        if exists || !is_active(&self.namespaces, &key.name) {
            return Ok(None);
        }
        Ok(Some(key.name.clone()))
    }

    fn plan(&self, namespace: &String, _: Timestamp) -> Plan {
        let account = ServiceAccount {
            metadata: metadata(namespace, DEFAULT_SERVICE_ACCOUNT),
            ..ServiceAccount::default()
        };
        Plan::of(vec![Action::Ensure(account.into())])
    }
}

impl Reconcile for RootCaPublisher {
    /// A namespace's name and its `kube-root-ca.crt` ConfigMap, if any.
    type View = (String, Option<Arc<ConfigMap>>);

    fn name(&self) -> &'static str {
        "root-ca-cert-publisher"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Namespace>();
        wiring.watch::<ConfigMap>(|change| {
            namespace_key_if_named(change.latest().map(|map| &map.metadata), ROOT_CA_CONFIG_MAP)
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        if self.root_ca.is_empty() || !is_active(&self.namespaces, &key.name) {
            return Ok(None);
        }

        let map = self.config_maps.get(&Key::new(&key.name, ROOT_CA_CONFIG_MAP));
        Ok(Some((key.name.clone(), map)))
    }

    fn plan(&self, (namespace, map): &Self::View, _: Timestamp) -> Plan {
        if self.is_fallback && map.is_some() {
            return Plan::nothing();
        }
        publish(namespace, map.as_deref(), &self.root_ca)
    }

    fn count(&self, _: &Self::View, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        let code = [("code", if summary.outcome.is_ok() { "200" } else { "500" })];
        let took = MetricSample::of(
            "root_ca_cert_publisher_sync_duration_seconds",
            code,
            summary.took.as_secs_f64(),
        );
        vec![MetricSample::one("root_ca_cert_publisher_sync", code), took]
    }
}

fn publish(namespace: &str, map: Option<&ConfigMap>, root_ca: &str) -> Plan {
    let data = BTreeMap::from([(CA_KEY.to_owned(), root_ca.to_owned())]);
    let Some(map) = map else {
        let mut metadata = metadata(namespace, ROOT_CA_CONFIG_MAP);
        metadata.annotations = Some(BTreeMap::from([(DESCRIPTION.into(), DESCRIPTION_TEXT.into())]));
        let map = ConfigMap { metadata, data: Some(data), ..ConfigMap::default() };
        return Plan::of(vec![Action::Ensure(map.into())]);
    };

    let described =
        map.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(DESCRIPTION));
    if described && map.data.as_ref() == Some(&data) {
        return Plan::nothing();
    }

    let mut map = map.clone();
    map.metadata.annotations.get_or_insert_default().insert(DESCRIPTION.into(), DESCRIPTION_TEXT.into());
    map.data = Some(data);
    Plan::of(vec![Action::Update(map.into())])
}
