//! Syncs the status of each ResourceQuota with the usage in its namespace.
//!
//! Quota admission charges new objects as they are created. This controller recalculates usage: immediately when
//! something is freed, a few seconds after something is created, and every five minutes regardless.

mod others;
#[cfg(test)]
mod tests;

use crate::Result;
use crate::pods::Pod;
use crate::runner::{Action, Change, Informer, Informers, Key, Plan, Queue, Reconcile, Wiring};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, ResourceQuota, ResourceQuotaStatus, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Resource;
use kube_api_values::quantity::Quantity as Amount;
use kube_api_values::quota::{count, is_about, kind_of, usage};
use kube_api_values::totals::{Amounts, add};
use others::Others;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How often a quota is counted again though nothing has changed.
const AUDIT: Duration = Duration::from_secs(300);
/// How long the admission has for itself after something was let in.
const LATER: Duration = Duration::from_secs(5);
/// How many objects' usages are remembered.
const REMEMBERED: usize = 100_000;

/// The controller `resourcequota-controller`.
#[derive(Debug)]
pub struct ResourceQuotaController {
    quotas: Informer<ResourceQuota>,
    pods: Informer<Pod>,
    services: Informer<Service>,
    claims: Informer<PersistentVolumeClaim>,
    others: Others,
    clock: crate::Clock,
    /// What each object takes, by uid, as of a version.
    memory: Mutex<HashMap<String, (String, Arc<Amounts>)>>,
}

/// A ResourceQuota and its usage.
#[derive(Debug)]
pub struct View {
    quota: Arc<ResourceQuota>,
    /// By the names of its limits, but for those of kinds that the server does not have.
    used: Amounts,
}

impl ResourceQuotaController {
    /// Creates the controller from shared informers. Kinds that only some quota counts are watched by tasks in `tasks`
    /// until `shutdown`.
    pub fn new(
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
            others: Others::new(informers.clone(), tasks, shutdown),
            clock,
            memory: Mutex::default(),
        }
    }

    /// What one object takes.
    fn usage<K: Resource + Serialize>(&self, (group, plural): (&str, &str), object: &K) -> Arc<Amounts> {
        let meta = object.meta();
        let (uid, version) =
            (meta.uid.clone().unwrap_or_default(), meta.resource_version.clone().unwrap_or_default());
        if let Some((_, known)) = self.memory.lock().get(&uid).filter(|(known, _)| *known == version) {
            return known.clone();
        }
        let taken = Arc::new(usage(group, plural, &to_json(object)));
        let mut memory = self.memory.lock();
        if memory.len() >= REMEMBERED {
            memory.clear();
        }
        memory.insert(uid, (version, taken.clone()));
        taken
    }

    /// What all objects take that a quota is about.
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

    /// The same of a kind in a namespace; `None` if the server does not have the kind.
    async fn total(&self, kind: (&str, &str), namespace: &str, spec: &Value) -> Result<Option<Amounts>> {
        Ok(Some(match kind {
            ("", "pods") => {
                let now = self.clock.now();
                let (over, live): (Vec<_>, Vec<_>) =
                    self.pods.in_namespace(namespace).into_iter().partition(|pod| is_over(pod, now));
                let mut sum = self.sum(kind, &live, spec);
                let over = i64::try_from(over.len()).unwrap_or(i64::MAX);
                add(&mut sum, &Amounts::from([(count("", "pods"), Amount::from(over))]));
                sum
            }
            ("", "services") => self.sum(kind, &self.services.in_namespace(namespace), spec),
            ("", "persistentvolumeclaims") => self.sum(kind, &self.claims.in_namespace(namespace), spec),
            _ => match self.others.get(kind, &self.quotas).await? {
                Some(objects) => self.sum(kind, &objects.in_namespace(namespace), spec),
                None => return Ok(None),
            },
        }))
    }
}

fn to_json<K: Serialize>(object: &K) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

/// Whether a pod should have been gone for long: its node may never say so.
fn is_over(pod: &Pod, now: Timestamp) -> bool {
    let grace = pod.metadata.deletion_grace_period_seconds.map(SignedDuration::from_secs);
    let deleted = pod.metadata.deletion_timestamp.as_ref().zip(grace);
    deleted.is_some_and(|(at, grace)| at.0.checked_add(grace).is_ok_and(|end| now > end))
}

/// The quotas that have to be counted again since an object takes something else than before.
fn quotas_of<K: Resource + Serialize>(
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
    let (old, new) = (of(&change.old), of(&change.new));
    let keys = quotas.iter().map(|quota| Key::of(quota.as_ref())).filter(|_| old != new);
    if old.is_some() {
        return keys.collect();
    }
    keys.for_each(|key| queue.add_after(key, LATER));
    Vec::new()
}

impl Reconcile for ResourceQuotaController {
    type View = View;

    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch_later::<ResourceQuota>(|change| {
            // What the admission has counted may not be known here yet, and a count without it would give its room away again.
            let is_status =
                change.old.as_ref().zip(change.new.as_ref()).is_some_and(|(old, new)| old.spec == new.spec);
            let keys = change.latest().map(|quota| Key::of(quota.as_ref())).into_iter().collect();
            (if is_status { LATER } else { Duration::ZERO }, keys)
        });
        self.others.wire(wiring.queue());
        let (quotas, queue) = (self.quotas.clone(), wiring.queue());
        wiring.watch::<Pod>(move |change| quotas_of(&quotas, &queue, ("", "pods"), change));
        let (quotas, queue) = (self.quotas.clone(), wiring.queue());
        wiring.watch::<Service>(move |change| quotas_of(&quotas, &queue, ("", "services"), change));
        let (quotas, queue) = (self.quotas.clone(), wiring.queue());
        wiring.watch::<PersistentVolumeClaim>(move |change| {
            quotas_of(&quotas, &queue, ("", "persistentvolumeclaims"), change)
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let alive = |quota: &Arc<ResourceQuota>| quota.metadata.deletion_timestamp.is_none();
        let Some(quota) = self.quotas.get(key).filter(alive) else { return Ok(None) };
        let spec = quota.spec.as_ref().map_or_else(|| json!({}), to_json);
        let names: Vec<String> = hard(&quota).keys().cloned().collect();
        let mut used = Amounts::new();
        for kind in names.iter().map(|name| kind_of(name)).collect::<BTreeSet<_>>() {
            let Some(total) = self.total(kind, &key.namespace, &spec).await? else { continue };
            let of_kind = names.iter().filter(|name| kind_of(name) == kind);
            used.extend(
                of_kind.map(|name| (name.clone(), total.get(name).copied().unwrap_or(Amount::from(0)))),
            );
        }
        Ok(Some(View { quota, used }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        plan(view).again_after(AUDIT)
    }
}

fn hard(quota: &ResourceQuota) -> BTreeMap<String, Quantity> {
    quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default()
}

/// Amounts that say the same may be written differently.
fn is_same(known: Option<&BTreeMap<String, Quantity>>, wanted: &BTreeMap<String, Quantity>) -> bool {
    let read = |list: &BTreeMap<String, Quantity>| -> Vec<(String, Option<Amount>)> {
        list.iter().map(|(name, amount)| (name.clone(), amount.0.parse().ok())).collect()
    };
    known.is_some_and(|known| read(known) == read(wanted))
}

fn plan(view: &View) -> Plan {
    let (quota, hard) = (view.quota.as_ref(), hard(&view.quota));
    let known = quota.status.clone().unwrap_or_default();
    // What cannot be counted now stays as it was.
    let mut used = known.used.clone().unwrap_or_default();
    used.extend(view.used.iter().map(|(name, amount)| (name.clone(), Quantity(amount.to_string()))));
    used.retain(|name, _| hard.contains_key(name));
    if is_same(known.hard.as_ref(), &hard) && is_same(known.used.as_ref(), &used) {
        return Plan::nothing();
    }
    let status = ResourceQuotaStatus { hard: Some(hard), used: Some(used) };
    Plan::of(vec![Action::UpdateStatus(ResourceQuota { status: Some(status), ..quota.clone() }.into())])
}
