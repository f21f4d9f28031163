//! Evicts pods whose devices have a `NoExecute` taint that their ResourceClaim does not tolerate, or whose
//! toleration has expired. Taints come from ResourceSlices and from DeviceTaintRules, whose status reports
//! pending evictions.

mod plan;
#[cfg(test)]
mod tests;

use crate::devices::resourceclaim::claim_keys;
use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::runner::recent_kinds::DeviceTaintRule;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceSlice};
use plan::{DeviceTaintEviction, allocated_devices};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// The name of the index of ResourceClaims and ResourceSlices by `driver/pool`.
const BY_POOL: &str = "pool";
/// The interval at which a DeviceTaintRule's count of pending evictions is refreshed.
const STATUS_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The `device-taint-eviction-controller`, which reconciles ResourceClaims.
#[derive(Clone, Debug)]
pub(crate) struct DeviceTaintEvictionController {
    pods: Informer<Pod>,
    claims: Informer<ResourceClaim>,
    slices: Informer<ResourceSlice>,
    rules: Informer<DeviceTaintRule>,
}

/// The part of the device taint eviction controller that updates the status of DeviceTaintRules.
#[derive(Debug)]
pub(crate) struct TaintRuleStatusController {
    /// Provides the informers and finds the affected pods. This copy is never run.
    eviction: DeviceTaintEvictionController,
}

/// A DeviceTaintRule and its effect on pods.
#[derive(Debug)]
pub(crate) struct TaintRuleReconcileInput {
    rule: Arc<DeviceTaintRule>,
    /// The number of pods that the rule evicts, or would evict with the effect `NoExecute`.
    affected_pods: usize,
}

fn slice_pool_key(slice: &ResourceSlice) -> String {
    format!("{}/{}", slice.spec.driver, slice.spec.pool.name)
}

fn keys_of(claims: &[Arc<ResourceClaim>]) -> Vec<Key> {
    claims.iter().map(|claim| Key::of(claim.as_ref())).collect()
}

fn claim_pool_keys(claim: &ResourceClaim) -> Vec<String> {
    let mut pools: Vec<_> =
        allocated_devices(claim).map(|result| format!("{}/{}", result.driver, result.pool)).collect();
    pools.sort_unstable();
    pools.dedup();
    pools
}

impl DeviceTaintEvictionController {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        // Start without waiting for DeviceTaintRules: before Kubernetes 1.37, taints exist only in ResourceSlices.
        informers.skip_sync_wait::<DeviceTaintRule>();
        Self::from_informers(informers)
    }

    fn from_informers(informers: &Informers) -> Self {
        let claims = informers.get();
        let slices = informers.get();
        Informer::index(&claims, BY_POOL, claim_pool_keys);
        Informer::index(&slices, BY_POOL, |slice| vec![slice_pool_key(slice)]);
        Self { pods: informers.get(), claims, slices, rules: informers.get() }
    }

    /// Returns the active, scheduled pods that a ResourceClaim is reserved for.
    fn consuming_pods(&self, claim: &ResourceClaim) -> Vec<Arc<Pod>> {
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();

        let mut consumers = Vec::new();
        for user in claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten()) {
            let Some(pod) = self.pods.get(&Key::new(namespace, &user.name)) else { continue };
            let is_same_pod = pod.metadata.uid.as_ref() == Some(&user.uid);
            if is_same_pod && pods::is_active(&pod) && !pods::node_name(&pod).is_empty() {
                consumers.push(pod);
            }
        }
        consumers
    }
}

impl Reconcile for DeviceTaintEvictionController {
    type View = DeviceTaintEviction;

    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<ResourceClaim>();
        wiring.watch::<Pod>(|change| change.new.as_deref().map(claim_keys).unwrap_or_default());

        let claims = self.claims.clone();
        wiring.watch::<ResourceSlice>(move |change| match change.latest() {
            Some(slice) => keys_of(&claims.by_index(BY_POOL, &slice_pool_key(slice))),
            None => Vec::new(),
        });

        // A rule can select any device. Deleting one causes no eviction.
        let claims = self.claims.clone();
        wiring.watch::<DeviceTaintRule>(move |change| match (&change.old, &change.new) {
            (old, Some(new)) if old.as_ref().is_none_or(|old| old.spec != new.spec) => {
                keys_of(&claims.list())
            }
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<DeviceTaintEviction>> {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        let slices: Vec<_> =
            claim_pool_keys(&claim).iter().flat_map(|pool| self.slices.by_index(BY_POOL, pool)).collect();
        let Some(due) = plan::eviction_time(&claim, &slices, &self.rules.list()) else { return Ok(None) };
        Ok(Some(DeviceTaintEviction { due, pods: self.consuming_pods(&claim) }))
    }

    fn plan(&self, eviction: &DeviceTaintEviction, now: Timestamp) -> Plan {
        plan::evict(eviction, now)
    }
}

impl TaintRuleStatusController {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self { eviction: DeviceTaintEvictionController::from_informers(informers) }
    }
}

impl Reconcile for TaintRuleStatusController {
    type View = TaintRuleReconcileInput;

    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<DeviceTaintRule>();
        let rules = self.eviction.rules.clone();
        wiring.watch_with_delay::<ResourceClaim>(move |_| {
            (STATUS_REFRESH_INTERVAL, rules.list().iter().map(|rule| Key::of(rule.as_ref())).collect())
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(rule) = self.eviction.rules.get(key) else { return Ok(None) };

        // A rule with another effect reports what it would evict, so it is evaluated as `NoExecute`.
        let mut evicting = DeviceTaintRule::clone(&rule);
        plan::NO_EXECUTE.clone_into(&mut evicting.spec.taint.effect);
        let evicting = [Arc::new(evicting)];

        // A pod with several affected claims counts once.
        let mut users = HashSet::new();
        for claim in self.eviction.claims.list() {
            if plan::eviction_time(&claim, &[], &evicting).is_some() {
                users.extend(self.eviction.consuming_pods(&claim).iter().map(|pod| Key::of(pod.as_ref())));
            }
        }
        Ok(Some(TaintRuleReconcileInput { rule, affected_pods: users.len() }))
    }

    fn plan(&self, view: &Self::View, now: Timestamp) -> Plan {
        let patch = plan::rule_status_patch(&view.rule, view.affected_pods, now);
        let plan = Plan::of(patch.into_iter().collect());

        // Changes of pods do not enqueue the rule, so the count is polled while evictions are pending.
        let is_evicting = view.affected_pods > 0 && view.rule.spec.taint.effect == plan::NO_EXECUTE;
        if is_evicting { plan.again_after(STATUS_REFRESH_INTERVAL) } else { plan }
    }
}
