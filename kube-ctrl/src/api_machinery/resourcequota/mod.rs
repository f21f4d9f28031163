//! Syncs the status of each ResourceQuota with the usage in its namespace.
//!
//! Quota admission charges new objects as they are created. This controller recalculates usage: immediately when
//! something is freed, a few seconds after something is created, and every five minutes regardless.

mod dynamic_informers;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::objects::pods::Pod;
use crate::runner::{Action, Change, Informer, Informers, Key, Plan, Queue, Reconcile, Wiring};
use dynamic_informers::DynamicInformers;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, ResourceQuota, ResourceQuotaStatus, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Resource;
use kube_api_values::quantity::Quantity as Amount;
use kube_api_values::quota::{
    ExtendedResourceClasses, count, is_about, kind_of, may_be_extended_resource, usage,
};
use kube_api_values::totals::{Amounts, add};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The interval at which a quota's usage is recalculated even if nothing has changed.
const RESYNC_PERIOD: Duration = Duration::from_secs(300);
/// The delay before usage is recalculated after quota admission has charged a new object.
const ADMISSION_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of entries in the per-object usage cache.
const USAGE_CACHE_CAPACITY: usize = 100_000;

/// The result of `kind_of` for a name that no object is charged for.
const UNCHARGEABLE: (&str, &str) = ("", "");
const DEVICE_CLASSES: (&str, &str) = ("resource.k8s.io", "deviceclasses");
const RESOURCE_CLAIMS: (&str, &str) = ("resource.k8s.io", "resourceclaims");

/// The controller `resourcequota-controller`.
#[derive(Debug)]
pub(crate) struct ResourceQuotaController {
    quotas: Informer<ResourceQuota>,
    pods: Informer<Pod>,
    services: Informer<Service>,
    claims: Informer<PersistentVolumeClaim>,
    dynamic_informers: DynamicInformers,
    clock: crate::Clock,
    /// The quota usage of each object, keyed by UID, with the resourceVersion it was computed from.
    usage_cache: Mutex<HashMap<String, (String, Arc<Amounts>)>>,
}

/// A ResourceQuota and its usage.
#[derive(Debug)]
pub(crate) struct ResourceQuotaReconcileInput {
    quota: Arc<ResourceQuota>,
    /// Usage by resource name in `spec.hard`, except for resources that the API server does not serve.
    used: Amounts,
}

impl ResourceQuotaController {
    /// Creates the controller from shared informers. Other kinds that a quota counts are watched on demand,
    /// by tasks in `tasks` that run until `shutdown`.
    pub(crate) fn new(
        informers: &Arc<Informers>,
        clock: crate::Clock,
        tasks: TaskTracker,
        shutdown: CancellationToken,
    ) -> Self {
        Self {
            quotas: informers.get(),
            pods: informers.get(),
            services: informers.get(),
            claims: informers.get(),
            dynamic_informers: DynamicInformers::new(informers.clone(), tasks, shutdown),
            clock,
            usage_cache: Mutex::default(),
        }
    }

    /// Returns the quota usage of one object, cached per resourceVersion.
    fn usage<K: Resource + Serialize>(&self, (group, plural): (&str, &str), object: &K) -> Arc<Amounts> {
        let meta = object.meta();
        let uid = meta.uid.clone().unwrap_or_default();
        let version = meta.resource_version.clone().unwrap_or_default();
        if let Some((_, cached)) = self.usage_cache.lock().get(&uid).filter(|(cached, _)| *cached == version)
        {
            return cached.clone();
        }
        let amounts = Arc::new(usage(group, plural, &to_json(object)));
        let mut cache = self.usage_cache.lock();
        if cache.len() >= USAGE_CACHE_CAPACITY {
            cache.clear();
        }
        cache.insert(uid, (version, amounts.clone()));
        amounts
    }

    /// Sums the usage of the objects that match the quota's scopes.
    fn sum<K: Resource + Serialize>(&self, kind: (&str, &str), objects: &[Arc<K>], spec: &Value) -> Amounts {
        let has_scopes = !spec["scopes"].is_null() || !spec["scopeSelector"].is_null();
        let mut sum = Amounts::new();
        for object in objects {
            if !has_scopes || is_about(spec, kind.0, kind.1, &to_json(object.as_ref())) {
                add(&mut sum, &self.usage(kind, object.as_ref()));
            }
        }
        sum
    }

    /// Returns the total usage of a resource in a namespace, or `None` if the API server does not serve
    /// the resource.
    async fn total(&self, kind: (&str, &str), namespace: &str, spec: &Value) -> Result<Option<Amounts>> {
        Ok(Some(match kind {
            ("", "pods") => {
                let now = self.clock.now();
                let (over, live): (Vec<_>, Vec<_>) = self
                    .pods
                    .in_namespace(namespace)
                    .into_iter()
                    .partition(|pod| is_past_grace_period(pod, now));
                let mut sum = self.sum(kind, &live, spec);
                let mut counted = self.sum(kind, &over, spec);
                counted.retain(|name, _| *name == count("", "pods"));
                add(&mut sum, &counted);
                sum
            }
            DEVICE_CLASSES | UNCHARGEABLE => return Ok(None),
            ("", "services") => self.sum(kind, &self.services.in_namespace(namespace), spec),
            ("", "persistentvolumeclaims") => self.sum(kind, &self.claims.in_namespace(namespace), spec),
            _ => match self.dynamic_informers.get(kind, &self.quotas).await? {
                Some(objects) => self.sum(kind, &objects.in_namespace(namespace), spec),
                None => return Ok(None),
            },
        }))
    }

    /// Returns what the ResourceClaims in a namespace use of the extended resources among `names`.
    async fn claimed_extended_resources(
        &self,
        namespace: &str,
        spec: &Value,
        names: &[String],
    ) -> Result<Amounts> {
        if !names.iter().any(|name| may_be_extended_resource(name)) {
            return Ok(Amounts::new());
        }
        let classes = ExtendedResourceClasses::new(&self.objects(DEVICE_CLASSES, "").await?);
        if !names.iter().any(|name| classes.charges(name)) {
            return Ok(Amounts::new());
        }
        let claims = self.objects(RESOURCE_CLAIMS, namespace).await?;
        let claims =
            claims.iter().filter(|claim| is_about(spec, RESOURCE_CLAIMS.0, RESOURCE_CLAIMS.1, claim));
        let mut used =
            classes.usage(claims, |name| Some(to_json(self.pods.get(&Key::new(namespace, name))?.as_ref())));
        used.retain(|name, _| names.contains(name));
        Ok(used)
    }

    /// Returns the objects of a resource that has no typed informer; none if the API server does not serve it.
    async fn objects(&self, kind: (&str, &str), namespace: &str) -> Result<Vec<Value>> {
        let informer = self.dynamic_informers.get(kind, &self.quotas).await?;
        let objects = informer.map(|informer| informer.in_namespace(namespace)).unwrap_or_default();
        Ok(objects.iter().map(|object| to_json(object.as_ref())).collect())
    }
}

fn to_json<K: Serialize>(object: &K) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

/// Whether a terminating pod has outlived its deletion grace period. Its kubelet may never confirm the deletion.
fn is_past_grace_period(pod: &Pod, now: Timestamp) -> bool {
    let grace = pod.metadata.deletion_grace_period_seconds.map(SignedDuration::from_secs);
    let deleted = pod.metadata.deletion_timestamp.as_ref().zip(grace);
    deleted.is_some_and(|(at, grace)| at.0.checked_add(grace).is_ok_and(|end| now > end))
}

/// Returns the quotas to recalculate because an object's usage has changed. For a new object, enqueues them
/// with a delay instead.
fn affected_quotas<K: Resource + Serialize>(
    quotas: &Informer<ResourceQuota>,
    queue: &Queue,
    (group, plural): (&str, &str),
    change: &Change<K>,
) -> Vec<Key> {
    let namespace = change.latest().and_then(|object| object.meta().namespace.clone()).unwrap_or_default();
    let quotas = quotas.in_namespace(&namespace);
    if quotas.is_empty() {
        return Vec::new();
    }
    let of = |object: &Option<Arc<K>>| object.as_ref().map(|o| usage(group, plural, &to_json(o.as_ref())));
    let old = of(&change.old);
    let new = of(&change.new);
    let keys = quotas.iter().map(|quota| Key::of(quota.as_ref())).filter(|_| old != new);
    if old.is_some() {
        return keys.collect();
    }
    keys.for_each(|key| queue.add_after(key, ADMISSION_DELAY));
    Vec::new()
}

impl Reconcile for ResourceQuotaController {
    type View = ResourceQuotaReconcileInput;

    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch_with_delay::<ResourceQuota>(|change| {
            // The caches may still lack objects that quota admission has charged. Recalculating without them
            // would free their quota again.
            let is_status =
                change.old.as_ref().zip(change.new.as_ref()).is_some_and(|(old, new)| old.spec == new.spec);
            let keys = change.latest().map(|quota| Key::of(quota.as_ref())).into_iter().collect();
            (if is_status { ADMISSION_DELAY } else { Duration::ZERO }, keys)
        });
        self.dynamic_informers.wire(wiring.queue());
        let quotas = self.quotas.clone();
        let queue = wiring.queue();
        wiring.watch::<Pod>(move |change| affected_quotas(&quotas, &queue, ("", "pods"), change));
        let quotas = self.quotas.clone();
        let queue = wiring.queue();
        wiring.watch::<Service>(move |change| affected_quotas(&quotas, &queue, ("", "services"), change));
        let quotas = self.quotas.clone();
        let queue = wiring.queue();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            affected_quotas(&quotas, &queue, ("", "persistentvolumeclaims"), change)
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<ResourceQuotaReconcileInput>> {
        let Some(quota) = self.quotas.get(key) else { return Ok(None) };
        let spec = quota.spec.as_ref().map_or_else(|| json!({}), to_json);
        let names: Vec<String> = hard(&quota).into_keys().collect();
        let mut used = Amounts::new();
        for kind in names.iter().map(|name| kind_of(name)).collect::<BTreeSet<_>>() {
            let Some(total) = self.total(kind, &key.namespace, &spec).await? else { continue };
            let of_kind = names.iter().filter(|name| kind_of(name) == kind);
            used.extend(
                of_kind.map(|name| (name.clone(), total.get(name).copied().unwrap_or(Amount::from(0)))),
            );
        }
        add(&mut used, &self.claimed_extended_resources(&key.namespace, &spec, &names).await?);
        Ok(Some(ResourceQuotaReconcileInput { quota, used }))
    }

    fn plan(&self, view: &ResourceQuotaReconcileInput, _: Timestamp) -> Plan {
        plan(view).again_after(RESYNC_PERIOD)
    }
}

fn hard(quota: &ResourceQuota) -> BTreeMap<String, Quantity> {
    quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default()
}

/// Compares resource lists by value, since equal quantities may be formatted differently.
fn resource_lists_equal(
    current: Option<&BTreeMap<String, Quantity>>,
    desired: &BTreeMap<String, Quantity>,
) -> bool {
    let read = |list: &BTreeMap<String, Quantity>| -> Vec<(String, Option<Amount>)> {
        list.iter().map(|(name, amount)| (name.clone(), amount.0.parse().ok())).collect()
    };
    current.is_some_and(|current| read(current) == read(desired))
}

/// Measures how compactly a list is formatted. The API server frees quota by subtraction, which can leave
/// `536870912` for `512Mi`. Rewriting on any change of format could flap, as a sum's format depends on its order.
fn text_length(list: &BTreeMap<String, Quantity>) -> usize {
    list.values().map(|amount| amount.0.len()).sum()
}

fn plan(view: &ResourceQuotaReconcileInput) -> Plan {
    let quota = view.quota.as_ref();
    let hard = hard(&view.quota);
    let known = quota.status.clone().unwrap_or_default();
    // Resources that cannot be counted at the moment keep their previous usage.
    let mut used = known.used.clone().unwrap_or_default();
    used.extend(view.used.iter().map(|(name, amount)| (name.clone(), Quantity(amount.to_string()))));
    used.retain(|name, _| hard.contains_key(name));

    if resource_lists_equal(known.hard.as_ref(), &hard)
        && resource_lists_equal(known.used.as_ref(), &used)
        && text_length(&used) >= known.used.as_ref().map_or(0, text_length)
    {
        return Plan::nothing();
    }

    let status = ResourceQuotaStatus { hard: Some(hard), used: Some(used) };
    Plan::of(vec![Action::UpdateStatus(ResourceQuota { status: Some(status), ..quota.clone() }.into())])
}
