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

const PODS: GroupResource<'_> = GroupResource { group: "", plural: "pods" };
const SERVICES: GroupResource<'_> = GroupResource { group: "", plural: "services" };
const VOLUME_CLAIMS: GroupResource<'_> = GroupResource { group: "", plural: "persistentvolumeclaims" };
const DEVICE_CLASSES: GroupResource<'_> = GroupResource { group: "resource.k8s.io", plural: "deviceclasses" };
const RESOURCE_CLAIMS: GroupResource<'_> =
    GroupResource { group: "resource.k8s.io", plural: "resourceclaims" };

/// An API resource, in any version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GroupResource<'a> {
    group: &'a str,
    plural: &'a str,
}

impl<'a> GroupResource<'a> {
    fn of(resource: &'a kube::api::ApiResource) -> Self {
        Self { group: &resource.group, plural: &resource.plural }
    }

    /// Returns the resource whose objects are charged for a name in `spec.hard`, if there is one.
    fn charged_for(name: &'a str) -> Option<Self> {
        match kind_of(name) {
            ("", "") => None,
            (group, plural) => Some(Self { group, plural }),
        }
    }

    fn usage(self, object: &impl Serialize) -> Amounts {
        usage(self.group, self.plural, &to_json(object))
    }
}

/// The controller `resourcequota-controller`.
#[derive(Debug)]
pub(crate) struct ResourceQuotaController {
    quotas: Informer<ResourceQuota>,
    pods: Informer<Pod>,
    services: Informer<Service>,
    claims: Informer<PersistentVolumeClaim>,
    dynamic_informers: DynamicInformers,
    clock: crate::Clock,
    /// The quota usage of each object, keyed by UID.
    usage_cache: Mutex<HashMap<String, CachedUsage>>,
}

/// The quota usage of one version of an object.
#[derive(Debug)]
struct CachedUsage {
    resource_version: String,
    amounts: Arc<Amounts>,
}

/// Decides which objects a quota counts.
struct QuotaScopes {
    /// The quota's spec as JSON, which is the form that the rules shared with quota admission read.
    spec: Value,
    /// Whether the spec has `scopes` or a `scopeSelector`.
    is_restricted: bool,
}

impl QuotaScopes {
    fn of(quota: &ResourceQuota) -> Self {
        match &quota.spec {
            Some(spec) => {
                let is_restricted = spec.scopes.is_some() || spec.scope_selector.is_some();
                Self { spec: to_json(spec), is_restricted }
            }
            None => Self { spec: json!({}), is_restricted: false },
        }
    }

    fn matches(&self, resource: GroupResource<'_>, object: &impl Serialize) -> bool {
        // A quota without scopes counts every object, so none has to be converted to JSON.
        !self.is_restricted || is_about(&self.spec, resource.group, resource.plural, &to_json(object))
    }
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
    fn usage<K: Resource + Serialize>(&self, resource: GroupResource<'_>, object: &K) -> Arc<Amounts> {
        let meta = object.meta();
        let uid = meta.uid.clone().unwrap_or_default();
        let resource_version = meta.resource_version.clone().unwrap_or_default();
        if let Some(cached) = self.usage_cache.lock().get(&uid)
            && cached.resource_version == resource_version
        {
            return cached.amounts.clone();
        }

        let amounts = Arc::new(resource.usage(object));
        let mut cache = self.usage_cache.lock();
        // Nothing else removes the entries of deleted objects.
        if cache.len() >= USAGE_CACHE_CAPACITY {
            cache.clear();
        }
        cache.insert(uid, CachedUsage { resource_version, amounts: amounts.clone() });
        amounts
    }

    /// Sums the usage of the objects that match the quota's scopes.
    fn sum<K: Resource + Serialize>(
        &self,
        resource: GroupResource<'_>,
        objects: &[Arc<K>],
        scopes: &QuotaScopes,
    ) -> Amounts {
        let mut sum = Amounts::new();
        for object in objects {
            if scopes.matches(resource, object.as_ref()) {
                add(&mut sum, &self.usage(resource, object.as_ref()));
            }
        }
        sum
    }

    /// Returns the total usage of a resource in a namespace, or `None` if the API server does not serve
    /// the resource.
    async fn total(
        &self,
        resource: GroupResource<'_>,
        namespace: &str,
        scopes: &QuotaScopes,
    ) -> Result<Option<Amounts>> {
        let total = match resource {
            // DeviceClasses are cluster-scoped, and are watched only to tell what a claim uses.
            DEVICE_CLASSES => return Ok(None),
            PODS => self.pod_total(namespace, scopes),
            SERVICES => self.sum(resource, &self.services.in_namespace(namespace), scopes),
            VOLUME_CLAIMS => self.sum(resource, &self.claims.in_namespace(namespace), scopes),
            _ => match self.dynamic_informers.get(resource, &self.quotas).await? {
                Some(objects) => self.sum(resource, &objects.in_namespace(namespace), scopes),
                None => return Ok(None),
            },
        };
        Ok(Some(total))
    }

    fn pod_total(&self, namespace: &str, scopes: &QuotaScopes) -> Amounts {
        let now = self.clock.now();
        let pods = self.pods.in_namespace(namespace);
        let (overdue, live): (Vec<_>, Vec<_>) =
            pods.into_iter().partition(|pod| is_past_grace_period(pod, now));
        let mut total = self.sum(PODS, &live, scopes);

        // A pod past its grace period is charged only as a stored object, in `count/pods`.
        let mut stored = self.sum(PODS, &overdue, scopes);
        stored.retain(|name, _| *name == count(PODS.group, PODS.plural));
        add(&mut total, &stored);
        total
    }

    /// Returns what the ResourceClaims in a namespace use of the extended resources among `names`.
    async fn claimed_extended_resources(
        &self,
        namespace: &str,
        scopes: &QuotaScopes,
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
        let claims = claims
            .iter()
            .filter(|claim| is_about(&scopes.spec, RESOURCE_CLAIMS.group, RESOURCE_CLAIMS.plural, claim));
        let mut used =
            classes.usage(claims, |name| Some(to_json(self.pods.get(&Key::new(namespace, name))?.as_ref())));
        used.retain(|name, _| names.contains(name));
        Ok(used)
    }

    /// Returns the objects of a resource that has no typed informer; none if the API server does not serve it.
    async fn objects(&self, resource: GroupResource<'_>, namespace: &str) -> Result<Vec<Value>> {
        let informer = self.dynamic_informers.get(resource, &self.quotas).await?;
        let objects = informer.map(|informer| informer.in_namespace(namespace)).unwrap_or_default();
        Ok(objects.iter().map(|object| to_json(object.as_ref())).collect())
    }
}

fn to_json<K: Serialize>(object: &K) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

/// Whether a terminating pod has outlived its deletion grace period. Its kubelet may never confirm the deletion.
fn is_past_grace_period(pod: &Pod, now: Timestamp) -> bool {
    let Some(deleted_at) = &pod.metadata.deletion_timestamp else { return false };
    let Some(seconds) = pod.metadata.deletion_grace_period_seconds else { return false };
    deleted_at.0.checked_add(SignedDuration::from_secs(seconds)).is_ok_and(|end| now > end)
}

/// Returns the quotas to recalculate because an object's usage has changed. For a new object, enqueues them
/// with a delay instead.
fn affected_quotas<K: Resource + Serialize>(
    quotas: &Informer<ResourceQuota>,
    queue: &Queue,
    resource: GroupResource<'_>,
    change: &Change<K>,
) -> Vec<Key> {
    let namespace = change.latest().and_then(|object| object.meta().namespace.clone()).unwrap_or_default();
    let quotas = quotas.in_namespace(&namespace);
    if quotas.is_empty() {
        return Vec::new();
    }

    let old = change.old.as_deref().map(|object| resource.usage(object));
    let new = change.new.as_deref().map(|object| resource.usage(object));
    if old == new {
        return Vec::new();
    }

    let keys = quotas.iter().map(|quota| Key::of(quota.as_ref()));
    if old.is_some() {
        return keys.collect();
    }
    // Quota admission has already charged the new object.
    for key in keys {
        queue.add_after(key, ADMISSION_DELAY);
    }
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
            let delay = match (&change.old, &change.new) {
                (Some(old), Some(new)) if old.spec == new.spec => ADMISSION_DELAY,
                _ => Duration::ZERO,
            };
            let keys = change.latest().map(|quota| Key::of(quota.as_ref())).into_iter().collect();
            (delay, keys)
        });
        self.dynamic_informers.wire(wiring.queue());

        let quotas = self.quotas.clone();
        let queue = wiring.queue();
        wiring.watch::<Pod>(move |change| affected_quotas(&quotas, &queue, PODS, change));

        let quotas = self.quotas.clone();
        let queue = wiring.queue();
        wiring.watch::<Service>(move |change| affected_quotas(&quotas, &queue, SERVICES, change));

        let quotas = self.quotas.clone();
        let queue = wiring.queue();
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            affected_quotas(&quotas, &queue, VOLUME_CLAIMS, change)
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<ResourceQuotaReconcileInput>> {
        let Some(quota) = self.quotas.get(key) else { return Ok(None) };
        let scopes = QuotaScopes::of(&quota);
        let names: Vec<String> = hard(&quota).into_keys().collect();

        // Several names may charge the same objects, which are summed only once.
        let resources: BTreeSet<_> =
            names.iter().filter_map(|name| GroupResource::charged_for(name)).collect();
        let mut used = Amounts::new();
        for resource in resources {
            let Some(total) = self.total(resource, &key.namespace, &scopes).await? else { continue };
            for name in names.iter().filter(|name| GroupResource::charged_for(name) == Some(resource)) {
                used.insert(name.clone(), total.get(name).copied().unwrap_or(Amount::from(0)));
            }
        }

        add(&mut used, &self.claimed_extended_resources(&key.namespace, &scopes, &names).await?);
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
    let Some(current) = current else { return false };
    let parse = |quantity: &Quantity| quantity.0.parse::<Amount>().ok();
    current.keys().eq(desired.keys()) && current.values().map(parse).eq(desired.values().map(parse))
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
