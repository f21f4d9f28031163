//! Evicts pods whose devices have a `NoExecute` taint that their ResourceClaim does not tolerate, or no longer. Taints come from
//! ResourceSlices and from DeviceTaintRules, whose status says whether pods are still to be evicted.

mod plan;
#[cfg(test)]
mod tests;

use crate::Result;
use crate::pods::{self, Pod};
use crate::recent::DeviceTaintRule;
use crate::resourceclaim::claim_keys;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceSlice};
use plan::{Eviction, results};
use std::sync::Arc;
use std::time::Duration;

/// The index of claims and slices by `driver/pool`.
const BY_POOL: &str = "pool";
/// How often a rule's status follows the pods that are still to be evicted.
const RECOUNT: Duration = Duration::from_secs(10);

/// The controller `device-taint-eviction-controller`, whose keys are claims.
#[derive(Clone, Debug)]
pub(crate) struct DeviceTaintEvictionController {
    pods: Informer<Pod>,
    claims: Informer<ResourceClaim>,
    slices: Informer<ResourceSlice>,
    rules: Informer<DeviceTaintRule>,
}

/// Its other half, whose keys are rules.
#[derive(Debug)]
pub(crate) struct TaintRuleStatusController(DeviceTaintEvictionController);

fn pool_of(slice: &ResourceSlice) -> String {
    format!("{}/{}", slice.spec.driver, slice.spec.pool.name)
}

fn pools_of(claim: &ResourceClaim) -> Vec<String> {
    let mut pools: Vec<_> =
        results(claim).map(|result| format!("{}/{}", result.driver, result.pool)).collect();
    pools.sort_unstable();
    pools.dedup();
    pools
}

impl DeviceTaintEvictionController {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        // Servers before Kubernetes 1.37 have taints in slices alone.
        informers.begin_without::<DeviceTaintRule>();
        Self::over(informers)
    }

    fn over(informers: &Informers) -> Self {
        let (claims, slices) = (informers.get(), informers.get());
        Informer::index(&claims, BY_POOL, pools_of);
        Informer::index(&slices, BY_POOL, |slice| vec![pool_of(slice)]);
        Self { pods: informers.get(), claims, slices, rules: informers.get() }
    }

    /// The pods that run, or are about to, with a claim's devices.
    fn users(&self, claim: &ResourceClaim) -> Vec<Arc<Pod>> {
        let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
        let reserved = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
        let found = reserved.filter_map(|user| {
            self.pods
                .get(&Key::new(namespace, &user.name))
                .filter(|pod| pod.metadata.uid.as_ref() == Some(&user.uid))
        });
        found.filter(|pod| pods::is_active(pod) && !pods::node(pod).is_empty()).collect()
    }
}

impl Reconcile for DeviceTaintEvictionController {
    type View = Eviction;

    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        let keys =
            |claims: Vec<Arc<ResourceClaim>>| claims.iter().map(|claim| Key::of(claim.as_ref())).collect();
        wiring.primary::<ResourceClaim>();
        wiring.watch::<Pod>(|change| change.new.as_deref().map(claim_keys).unwrap_or_default());
        let claims = self.claims.clone();
        wiring.watch::<ResourceSlice>(move |change| {
            keys(change.latest().map(|slice| claims.by_index(BY_POOL, &pool_of(slice))).unwrap_or_default())
        });
        let claims = self.claims.clone();
        wiring.watch::<DeviceTaintRule>(move |change| match (&change.old, &change.new) {
            (old, Some(new)) if old.as_ref().is_none_or(|old| old.spec != new.spec) => keys(claims.list()),
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Eviction>> {
        let Some(claim) = self.claims.get(key) else { return Ok(None) };
        let slices: Vec<_> =
            pools_of(&claim).iter().flat_map(|pool| self.slices.by_index(BY_POOL, pool)).collect();
        Ok(plan::due(&claim, &slices, &self.rules.list())
            .map(|due| Eviction { due, pods: self.users(&claim) }))
    }

    fn plan(&self, eviction: &Eviction, now: Timestamp) -> Plan {
        plan::evict(eviction, now)
    }
}

impl TaintRuleStatusController {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        Self(DeviceTaintEvictionController::over(informers))
    }
}

impl Reconcile for TaintRuleStatusController {
    /// A rule, and how many pods it evicts, or would with the effect `NoExecute`.
    type View = (Arc<DeviceTaintRule>, usize);

    fn name(&self) -> &'static str {
        "device-taint-eviction-controller"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<DeviceTaintRule>();
        let rules = self.0.rules.clone();
        wiring.watch_later::<ResourceClaim>(move |_| {
            (RECOUNT, rules.list().iter().map(|rule| Key::of(rule.as_ref())).collect())
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<Self::View>> {
        let Some(rule) = self.0.rules.get(key) else { return Ok(None) };
        let mut evicting = DeviceTaintRule::clone(&rule);
        plan::NO_EXECUTE.clone_into(&mut evicting.spec.taint.effect);
        let (evicting, mut claims) = ([Arc::new(evicting)], self.0.claims.list());
        claims.retain(|claim| plan::due(claim, &[], &evicting).is_some());
        let users = claims.iter().flat_map(|claim| self.0.users(claim));
        let users: std::collections::HashSet<_> = users.map(|pod| Key::of(pod.as_ref())).collect();
        Ok(Some((rule, users.len())))
    }

    fn plan(&self, (rule, pods): &Self::View, now: Timestamp) -> Plan {
        let plan = Plan::of(plan::status(rule, *pods, now).into_iter().collect());
        if *pods > 0 && rule.spec.taint.effect == plan::NO_EXECUTE { plan.again_after(RECOUNT) } else { plan }
    }
}
