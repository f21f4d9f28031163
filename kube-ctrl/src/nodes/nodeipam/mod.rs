//! Allocates a pod CIDR to every node, or one per IP family.

#[cfg(test)]
mod tests;
mod usage;

use crate::config::{Config, Pool};
use crate::error::Result;
use crate::metrics::{MetricSample, Metrics};
use crate::runner::{
    Action, EventToRecord, Informer, Informers, Key, Patch, Plan, Reconcile, ReconcileSummary, Severity,
    Target, Wiring, reference,
};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSpec};
use parking_lot::{Mutex, MutexGuard};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use usage::{FreeSubnet, PoolUsage};

/// The retry interval for a node when no pod CIDR is available.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// The name of the index of nodes by their pod CIDRs.
const BY_POD_CIDR: &str = "pod-cidr";

/// The controller `cidrAllocator`: sets `spec.podCIDR` and `spec.podCIDRs` on nodes that have none.
///
/// The Node objects record the allocations, so there is nothing to rebuild after a restart. A single worker and
/// read-your-writes caches keep two nodes from getting the same CIDR.
#[derive(Debug)]
pub(crate) struct NodeIpamController {
    nodes: Informer<Node>,
    pools: Vec<Pool>,
    usage: Mutex<PoolUsage>,
    /// The nodes whose pod CIDRs may differ from those in `usage`.
    outdated: Arc<Mutex<BTreeSet<Key>>>,
    metrics: Metrics,
}

/// A node without a pod CIDR, and the first free subnet of each pool.
#[derive(Debug)]
pub(crate) struct NodeIpamReconcileInput {
    node: Arc<Node>,
    free: Vec<Option<FreeSubnet>>,
}

impl NodeIpamController {
    /// Creates a controller with one pool per IP family that excludes the Service CIDRs, and records
    /// allocations and releases in `metrics`.
    pub(crate) fn new(informers: &Informers, pools: Vec<Pool>, config: &Config, metrics: Metrics) -> Self {
        let nodes = informers.get::<Node>();
        let outdated = Arc::<Mutex<BTreeSet<Key>>>::default();
        nodes.index(BY_POD_CIDR, |node| {
            pod_cidrs(node.spec.as_ref()).iter().map(|cidr| cidr.trunc().to_string()).collect()
        });
        let changed = outdated.clone();
        nodes.on_change(move |change| {
            if held_cidrs(change.old.as_deref()) != held_cidrs(change.new.as_deref())
                && let Some(node) = change.latest()
            {
                changed.lock().insert(Key::of(node.as_ref()));
            }
        });

        // The handler sees only later changes, and the shared informer may already have nodes.
        let existing = nodes.list();
        outdated.lock().extend(existing.iter().map(|node| Key::of(node.as_ref())));
        let usage = Mutex::new(PoolUsage::new(&pools, &config.service_cidrs));
        Self { nodes, pools, usage, outdated, metrics }
    }

    /// Returns the lowest free subnet of each pool. The cache changes before its handlers run, by a whole list at
    /// a time, so `usage` alone might offer a subnet that a cached node holds. The index changes with the cache.
    fn first_free(&self) -> Vec<Option<FreeSubnet>> {
        loop {
            let free = self.current_usage().first_free();
            let mut holders = Vec::new();
            for subnet in free.iter().flatten() {
                holders.extend(self.nodes.by_index(BY_POD_CIDR, &subnet.cidr.to_string()));
            }
            if holders.is_empty() {
                return free;
            }

            // The next pass counts these nodes' CIDRs, and so moves on to other subnets.
            self.outdated.lock().extend(holders.iter().map(|node| Key::of(node.as_ref())));
        }
    }

    /// Returns the usage of the pools according to the cached nodes.
    fn current_usage(&self) -> MutexGuard<'_, PoolUsage> {
        let mut usage = self.usage.lock();
        let outdated = std::mem::take(&mut *self.outdated.lock());
        for key in outdated {
            let cidrs = self.cached_cidrs(&key);
            usage.set(key, cidrs);
        }

        // A Node that fails to decode still holds its pod CIDRs.
        for node in self.nodes.unreadable() {
            let key = Key::from(&node.metadata);
            let mut cidrs = self.cached_cidrs(&key);
            cidrs.extend(pod_cidrs(Some(&node.part("spec"))));
            usage.set(key.clone(), cidrs);
            // The change handler does not see such a Node, so the next call must check whether it is still there.
            self.outdated.lock().insert(key);
        }
        usage
    }

    fn cached_cidrs(&self, key: &Key) -> Vec<IpNet> {
        self.nodes.get(key).map_or_default(|node| pod_cidrs(node.spec.as_ref()))
    }
}

fn pool_sample(pool: &Pool, metric: &'static str, amount: f64) -> MetricSample {
    MetricSample::of(metric, [("clusterCIDR", &pool.to_string())], amount)
}

/// Adds the number of subnets that `cidrs` cover to each pool's counter.
fn count_subnets(metrics: &Metrics, metric: &'static str, pools: &[Pool], cidrs: &BTreeSet<IpNet>) {
    for pool in pools {
        let subnets: usize = cidrs.iter().map(|cidr| pool.overlapping(cidr).len()).sum();
        metrics.record(pool_sample(pool, metric, subnets as f64));
    }
}

/// Returns the distinct pod CIDRs of one side of a node change.
fn held_cidrs(node: Option<&Node>) -> BTreeSet<IpNet> {
    pod_cidrs(node.and_then(|node| node.spec.as_ref())).into_iter().collect()
}

fn pod_cidrs(spec: Option<&NodeSpec>) -> Vec<IpNet> {
    let Some(spec) = spec else { return Vec::new() };
    spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten()).filter_map(|cidr| cidr.parse().ok()).collect()
}

impl Reconcile for NodeIpamController {
    type View = NodeIpamReconcileInput;

    fn name(&self) -> &'static str {
        "cidrAllocator"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        let metrics = self.metrics.clone();
        let pools = self.pools.clone();
        wiring.primary::<Node>().on_change(move |change| {
            let old = held_cidrs(change.old.as_deref());
            let new = held_cidrs(change.new.as_deref());
            let allocated = &new - &old;
            let released = &old - &new;
            count_subnets(&metrics, "node_ipam_controller_cidrset_cidrs_allocations", &pools, &allocated);
            count_subnets(&metrics, "node_ipam_controller_cidrset_cidrs_releases", &pools, &released);
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<NodeIpamReconcileInput>> {
        // Even for a deleted node, this empties `outdated`, which would otherwise keep its key.
        let free = self.first_free();
        let Some(node) = self.nodes.get(key) else { return Ok(None) };
        if !pod_cidrs(node.spec.as_ref()).is_empty() || node.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        Ok(Some(NodeIpamReconcileInput { node, free }))
    }

    fn plan(&self, view: &NodeIpamReconcileInput, _: Timestamp) -> Plan {
        let node = view.node.as_ref();
        let free = view.free.iter().map(|free| free.map(|free| free.cidr.to_string()));
        // Allocate CIDRs for all IP families or for none, because `podCIDRs` is immutable.
        match free.collect::<Option<Vec<_>>>() {
            Some(cidrs) => {
                let body = json!({"spec": {"podCIDR": cidrs.first(), "podCIDRs": cidrs}});
                Plan::of(vec![Action::from(Patch { target: Target::of(node), subresource: None, body })])
            }
            None => {
                let name = node.metadata.name.as_deref().unwrap_or_default();
                let event = EventToRecord {
                    about: reference(node),
                    severity: Severity::Normal,
                    reason: "CIDRNotAvailable",
                    message: format!("Node {name} status is now: CIDRNotAvailable"),
                };
                Plan::of(vec![event.into()]).again_after(RETRY_INTERVAL)
            }
        }
    }

    fn count(
        &self,
        view: &NodeIpamReconcileInput,
        reconciliation: &ReconcileSummary<'_>,
    ) -> Vec<MetricSample> {
        if reconciliation.outcome.is_err() {
            return Vec::new();
        }

        let metric = "node_ipam_controller_cidrset_allocation_tries_per_request";
        let mut samples = Vec::new();
        for (pool, free) in self.pools.iter().zip(&view.free) {
            // The lowest free subnet is chosen, so its index is the number of taken ones that were skipped.
            if let Some(free) = free {
                samples.push(pool_sample(pool, metric, free.index.into()));
            }
        }
        samples
    }

    fn measure(&self) -> Vec<MetricSample> {
        let mut samples = Vec::new();
        for (pool, taken) in self.current_usage().taken() {
            let size = f64::from(pool.size());
            samples.push(pool_sample(pool, "node_ipam_controller_cirdset_max_cidrs", size));
            samples.push(pool_sample(pool, "node_ipam_controller_cidrset_usage_cidrs", taken as f64 / size));
        }
        samples
    }
}
