//! Watches individual Secrets and ConfigMaps by name. Basic auth Secrets and CA bundles have no dedicated
//! type, so a single watch would cache all of the cluster's. Also, a proxy on a worker node may read only the
//! objects that it uses.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::ListParams;
use kube::core::Request;
use kube::{Client, Resource};
use kube_ctrl_informer::{Cached, Informer, Key, ReadError, Source, decode, seed_for};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::annotations::access::{AuthSecretFormat, BasicAuthUsers};
use crate::backends::namespace_permits::NamespacePermits;
use crate::backends::validation::CaBundle;
use crate::protocol::client_ca::{ClientCa, ClientCaError};

/// How long a route rebuild waits for a new watch to sync. Until it has synced, its object counts as missing.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// The first and the longest delay before an object that the proxy may not read is requested again.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// One password of each namespace is hashed at a time, however many Secrets it has.
pub(crate) type HashPermits = NamespacePermits<1>;

pub(crate) type SecretWatches = NamedWatches<Secret, ParsedAuthSecret>;
pub(crate) type ConfigMapWatches = NamedWatches<ConfigMap, Option<CaBundle>>;

/// The parts of a Secret that access checks have asked for.
#[derive(Default)]
pub(crate) struct ParsedAuthSecret {
    users: HashMap<AuthSecretFormat, Arc<BasicAuthUsers>>,
    client_ca: Option<Result<Arc<ClientCa>, ClientCaError>>,
}

/// One watch per object of kind `K`, each with a cache `P` of what was parsed from the object.
#[derive(Default)]
pub(crate) struct NamedWatches<K, P>(HashMap<Key, NamedWatch<K, P>>);

struct NamedWatch<K, P> {
    informer: Informer<K>,
    cache: Mutex<Option<ParseCache<K, P>>>,
    _task: AbortOnDropHandle<()>,
}

/// One version of an object, with the values that were parsed from it.
struct ParseCache<K, P> {
    object: Arc<K>,
    parsed: P,
}

impl<K: Cached + Resource<DynamicType = ()> + DeserializeOwned, P: Default> NamedWatches<K, P> {
    /// Starts watches for the `desired` objects and stops all others.
    pub(crate) async fn watch(&mut self, desired: BTreeSet<Key>, client: &Client, changed: &Arc<Notify>) {
        self.0.retain(|key, _| desired.contains(key));

        let mut started = Vec::new();
        for key in desired {
            if let Entry::Vacant(entry) = self.0.entry(key) {
                let watch = Self::start(entry.key(), client, changed.clone());
                started.push(watch.informer.clone());
                entry.insert(watch);
            }
        }

        // An object that arrives after the timeout notifies `changed`, and so causes another rebuild.
        let synced = futures::future::join_all(started.iter().map(Informer::settled));
        if tokio::time::timeout(SYNC_TIMEOUT, synced).await.is_err() {
            tracing::debug!(kind = %K::kind(&()), "building routes without the objects whose watches have not synced");
        }
    }

    pub(crate) fn get(&self, key: &Key) -> Option<Arc<K>> {
        self.0.get(key)?.informer.get(key)
    }

    /// Calls `read` with an object and its cache, which is reset whenever the object changes.
    fn with_parsed<T>(&self, key: &Key, read: impl FnOnce(&K, &mut P) -> T) -> Option<T> {
        let watch = self.0.get(key)?;
        let object = watch.informer.get(key)?;

        // The informer has a new `Arc` for each version, so comparing the pointers detects a change.
        let mut slot = watch.cache.lock();
        if slot.as_ref().is_some_and(|cache| !Arc::ptr_eq(&cache.object, &object)) {
            *slot = None;
        }

        let cache = slot.get_or_insert_with(|| ParseCache { object: object.clone(), parsed: P::default() });
        Some(read(&object, &mut cache.parsed))
    }

    fn start(key: &Key, client: &Client, changed: Arc<Notify>) -> NamedWatch<K, P> {
        let path = K::url_path(&(), Some(&key.namespace));
        let source = Source::new(client.clone(), path, seed_for(&key.name)).fields(name_selector(key));

        let informer = Informer::<K>::default();
        informer.on_change(move |_| changed.notify_one());

        let task_informer = informer.clone();
        let permitted = wait_for_permission::<K>(client.clone(), key.clone());
        let task = tokio::spawn(async move {
            permitted.await;
            task_informer.follow(source, decode_trimmed::<K>).await;
        });

        NamedWatch { informer, cache: Mutex::new(None), _task: AbortOnDropHandle::new(task) }
    }
}

impl SecretWatches {
    /// Returns the Secret's users. They are cached, along with their verified credentials, until the Secret
    /// changes.
    pub(crate) fn users(
        &self,
        key: &Key,
        format: AuthSecretFormat,
        permits: &HashPermits,
    ) -> Option<Arc<BasicAuthUsers>> {
        self.with_parsed(key, |secret, parsed| {
            parsed
                .users
                .entry(format)
                .or_insert_with(|| {
                    let users = BasicAuthUsers::from_secret(secret, format);
                    Arc::new(users.with_hash_permit(permits.semaphore(&key.namespace)))
                })
                .clone()
        })
    }

    /// Returns the Secret's CA for client certificates, or the reason why it is invalid.
    pub(crate) fn client_ca(&self, key: &Key) -> Option<Result<Arc<ClientCa>, ClientCaError>> {
        self.with_parsed(key, |secret, parsed| {
            parsed.client_ca.get_or_insert_with(|| ClientCa::from_secret(secret).map(Arc::new)).clone()
        })
    }
}

impl ConfigMapWatches {
    /// Returns the certificates under the ConfigMap's key `ca.crt`.
    pub(crate) fn ca_bundle(&self, key: &Key) -> Option<CaBundle> {
        let bundle = self.with_parsed(key, |config_map, parsed| {
            if parsed.is_none()
                && let Some(data) = &config_map.data
                && let Some(pem) = data.get("ca.crt")
            {
                *parsed = CaBundle::parse(pem.as_bytes());
            }
            parsed.clone()
        });
        bundle.flatten()
    }
}

/// Decodes an object without the copies of its spec in its metadata, which take many times the memory of the spec itself.
pub(crate) fn decode_trimmed<K: Resource + DeserializeOwned>(text: &RawValue) -> Result<K, ReadError> {
    let mut object: K = decode(text)?;
    let metadata = object.meta_mut();
    metadata.managed_fields = None;
    if let Some(annotations) = &mut metadata.annotations {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    Ok(object)
}

/// Waits until the proxy may read an object. A worker is refused one that does not exist, which an informer would
/// report as a fault of its permissions.
async fn wait_for_permission<K: Resource<DynamicType = ()>>(client: Client, key: Key) {
    let path = K::url_path(&(), Some(&key.namespace));
    let params = ListParams::default().fields(&name_selector(&key)).limit(1);
    let mut delay = INITIAL_BACKOFF;

    while is_list_forbidden(&client, &path, &params).await {
        // The warning is logged once, when the backoff reaches its maximum.
        let next_delay = MAX_BACKOFF.min(delay * 2);
        if delay < MAX_BACKOFF && next_delay == MAX_BACKOFF {
            tracing::warn!(
                "waiting for {} {key}, which is missing, unusable or not shared with this proxy",
                K::kind(&())
            );
        }

        tokio::time::sleep(delay).await;
        delay = next_delay;
    }
}

/// Whether the API server answers a list with 403. Other failures are left to the informer, which retries.
async fn is_list_forbidden(client: &Client, path: &str, params: &ListParams) -> bool {
    let Ok(request) = Request::new(path).list(params) else { return false };
    let response = client.request_text(request).await;
    matches!(response, Err(kube::Error::Api(status)) if status.code == http::StatusCode::FORBIDDEN.as_u16())
}

fn name_selector(key: &Key) -> String {
    format!("metadata.name={}", key.name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serde_json::value::to_raw_value;

    use super::*;

    #[test]
    fn cached_objects_drop_managed_fields_and_last_applied_configuration() {
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": "{}", "note": "a"});
        let object =
            json!({"metadata": {"annotations": annotations, "managedFields": [{"manager": "kubectl"}]}});

        let secret: Secret = decode_trimmed(&to_raw_value(&object).unwrap()).unwrap();
        assert_eq!(json!(secret.metadata), json!({"annotations": {"note": "a"}}));
    }
}
