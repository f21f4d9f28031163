//! Rate limits the eviction of pods from unhealthy nodes.
//!
//! If every node is unhealthy, the control plane is probably partitioned from the nodes, so nothing is
//! evicted. If most of a zone is unhealthy, evictions stop in a small zone and slow down in a large zone.

use super::taints;
use crate::config::EvictionRates;
use crate::objects::nodes::{self, zone_key};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use std::collections::HashMap;
use std::time::Duration;

/// The name of the index of nodes by health, and by zone and health. Nodes excluded from disruption checks
/// are not indexed.
pub(super) const BY_HEALTH: &str = "health";

// The cluster-wide keys of the `BY_HEALTH` index.
const READY: &str = "ready";
const FAILING: &str = "failing";

/// A zone with fewer failing nodes keeps the normal eviction rate, whatever share of the zone they are.
const MIN_FAILING_NODES_IN_UNHEALTHY_ZONE: usize = 3;

/// Whether the pods of a node may be evicted now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EvictionDecision {
    /// The node's pods may be evicted.
    Allowed,
    /// Eviction is delayed by the zone's rate limit.
    RateLimited,
    /// All nodes are unhealthy, so evictions are disabled cluster-wide.
    Disabled,
}

/// A per-zone rate limiter that tracks when the next node may be tainted `NoExecute`.
#[derive(Debug, Default)]
pub(super) struct EvictionLimiter {
    rates: EvictionRates,
    next_allowed: HashMap<String, Timestamp>,
}

/// Whether a node counts toward its zone's health, that is, has no `exclude-disruption` label.
fn counts_for_zone_health(node: &Node) -> bool {
    node.metadata
        .labels
        .as_ref()
        .is_none_or(|labels| !labels.contains_key("node.kubernetes.io/exclude-disruption"))
}

pub(super) fn health_index_keys(node: &Node) -> Vec<String> {
    let health = if nodes::is_ready(node) { READY } else { FAILING };
    if counts_for_zone_health(node) {
        vec![health.to_owned(), zone_health_key(node, health)]
    } else {
        Vec::new()
    }
}

fn zone_health_key(node: &Node, health: &str) -> String {
    zone_key(node) + "\0" + health
}

impl EvictionLimiter {
    pub(super) fn new(rates: EvictionRates) -> Self {
        Self { rates, next_allowed: HashMap::new() }
    }

    /// Decides whether a node's pods may be evicted now, and uses up the zone's rate limit if the node needs
    /// a new taint. `count` queries the [`BY_HEALTH`] index.
    pub(super) fn allow(
        &mut self,
        node: &Node,
        count: impl Fn(&str) -> usize,
        now: Timestamp,
    ) -> EvictionDecision {
        if count(READY) == 0 && count(FAILING) > 0 {
            return EvictionDecision::Disabled;
        }
        if taints::has_required_no_execute_taint(node) {
            return EvictionDecision::Allowed;
        }

        let ready = count(&zone_health_key(node, READY));
        let failing = count(&zone_health_key(node, FAILING));
        // A rate of zero gives an infinite interval, so nothing is evicted.
        let Ok(interval) = Duration::try_from_secs_f64(self.zone_rate(ready, failing).recip()) else {
            return EvictionDecision::RateLimited;
        };

        let zone = zone_key(node);
        if self.next_allowed.get(&zone).is_some_and(|next| now < *next) {
            return EvictionDecision::RateLimited;
        }
        self.next_allowed.insert(zone, now.saturating_add(interval).unwrap_or(Timestamp::MAX));
        EvictionDecision::Allowed
    }

    /// Returns the nodes per second whose pods may be evicted in a zone with these numbers of nodes.
    fn zone_rate(&self, ready: usize, failing: usize) -> f64 {
        let size = ready + failing;
        // A zone without any ready node has the normal rate, since other zones are known to be healthy.
        let is_partly_down = ready > 0
            && failing >= MIN_FAILING_NODES_IN_UNHEALTHY_ZONE
            && failing as f64 >= size as f64 * self.rates.unhealthy_zone_threshold;

        if !is_partly_down {
            self.rates.node_eviction_rate
        } else if size > self.rates.large_cluster_size_threshold {
            self.rates.secondary_node_eviction_rate
        } else {
            0.0
        }
    }
}
