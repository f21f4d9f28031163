//! Allocates a pod CIDR to every node, or one per IP family.

mod pool;
#[cfg(test)]
mod tests;

pub use pool::Pool;

use crate::metrics::{Metrics, Tally};
use crate::runner::{
    Action, Change, Informer, Informers, Key, Look, Note, Patch, Plan, Reconcile, Severity, Target, Wiring,
    reference,
};
use crate::{Config, Result};
use ipnet::IpNet;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeSpec};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often a node that found no network left asks again.
const RETRY: Duration = Duration::from_secs(30);

/// The controller `cidrAllocator`: sets `spec.podCIDR` and `spec.podCIDRs` on nodes that have none.
///
/// The Node objects record the allocations, so there is nothing to rebuild after a restart. A single worker and
/// read-your-writes caches keep two nodes from getting the same CIDR.
#[derive(Debug)]
pub struct NodeIpamController {
    nodes: Informer<Node>,
    pools: Vec<Pool>,
    /// What no node gets a part of.
    reserved: Vec<IpNet>,
    metrics: Metrics,
}

/// A node without a pod CIDR, and the allocated CIDRs.
#[derive(Debug)]
pub struct View {
    node: Arc<Node>,
    taken: BTreeSet<IpNet>,
}

impl NodeIpamController {
    /// Creates a controller that allocates pod CIDRs from a pool.
    pub fn new(informers: &Arc<Informers>, pool: Pool) -> Self {
        Self { nodes: informers.get(), pools: vec![pool], reserved: Vec::new(), metrics: Metrics::default() }
    }

    /// One for a pool of each family that spares the ranges of services, and counts the networks that nodes get and leave.
    pub(crate) fn over(informers: &Informers, pools: Vec<Pool>, config: &Config, metrics: Metrics) -> Self {
        Self { nodes: informers.get(), pools, reserved: config.service_cidrs.clone(), metrics }
    }

    /// All networks that nodes and services have.
    fn taken(&self) -> BTreeSet<IpNet> {
        let known = self.nodes.list();
        let known = known.iter().flat_map(|node| networks(node.spec.as_ref()));
        // A node that makes no sense elsewhere keeps its network.
        let odd = self.nodes.unreadable();
        let odd = odd.iter().flat_map(|node| networks(Some(&node.part("spec"))));
        known.chain(odd).chain(self.reserved.clone()).collect()
    }
}

fn tally(pool: &Pool, metric: &'static str, amount: f64) -> Tally {
    Tally::of(metric, [("clusterCIDR", &pool.to_string())], amount)
}

/// What a node has got, and what it leaves.
fn moves(change: &Change<Node>) -> [BTreeSet<IpNet>; 2] {
    let [old, new] = [&change.old, &change.new].map(|node| -> BTreeSet<IpNet> {
        node.iter().flat_map(|node| networks(node.spec.as_ref())).collect()
    });
    [&new - &old, &old - &new]
}

fn networks(spec: Option<&NodeSpec>) -> Vec<IpNet> {
    let Some(spec) = spec else { return Vec::new() };
    spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten()).filter_map(|cidr| cidr.parse().ok()).collect()
}

impl Reconcile for NodeIpamController {
    type View = View;

    fn name(&self) -> &'static str {
        "cidrAllocator"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        let (metrics, pools) = (self.metrics.clone(), self.pools.clone());
        wiring.primary::<Node>().on_change(move |change| {
            let names = [
                "node_ipam_controller_cidrset_cidrs_allocations",
                "node_ipam_controller_cidrset_cidrs_releases",
            ];
            for (metric, moved) in names.into_iter().zip(moves(change)) {
                pools
                    .iter()
                    .for_each(|pool| metrics.add(tally(pool, metric, pool.used(&moved).len() as f64)));
            }
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let wants = |node: &Arc<Node>| {
            networks(node.spec.as_ref()).is_empty() && node.metadata.deletion_timestamp.is_none()
        };
        let Some(node) = self.nodes.get(key).filter(wants) else { return Ok(None) };
        Ok(Some(View { node, taken: self.taken() }))
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        let node = view.node.as_ref();
        let free = self.pools.iter().map(|pool| Some(pool.first_free(&view.taken)?.1.to_string()));
        // Both or none: they cannot be changed later.
        match free.collect::<Option<Vec<_>>>() {
            Some(cidrs) => {
                let body = json!({"spec": {"podCIDR": cidrs.first(), "podCIDRs": cidrs}});
                Plan::of(vec![Action::from(Patch { target: Target::of(node), subresource: None, body })])
            }
            None => {
                let name = node.metadata.name.as_deref().unwrap_or_default();
                let note = Note {
                    about: reference(node),
                    severity: Severity::Normal,
                    reason: "CIDRNotAvailable",
                    message: format!("Node {name} status is now: CIDRNotAvailable"),
                };
                Plan::of(vec![note.into()]).again_after(RETRY)
            }
        }
    }

    fn count(&self, view: &View, look: &Look<'_>) -> Vec<Tally> {
        let tries = |pool: &Pool| {
            let (tries, _) = pool.first_free(&view.taken).filter(|_| look.outcome.is_ok())?;
            Some(tally(pool, "node_ipam_controller_cidrset_allocation_tries_per_request", tries.into()))
        };
        self.pools.iter().filter_map(tries).collect()
    }

    fn measure(&self) -> Vec<Tally> {
        let taken = self.taken();
        let levels = |pool: &Pool| {
            let (used, size) = (pool.used(&taken).len() as f64, f64::from(pool.size()));
            [
                tally(pool, "node_ipam_controller_cirdset_max_cidrs", size),
                tally(pool, "node_ipam_controller_cidrset_usage_cidrs", used / size),
            ]
        };
        self.pools.iter().flat_map(levels).collect()
    }
}
