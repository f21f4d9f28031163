//! How fast pods may be driven from failing nodes.
//!
//! If every node of the cluster fails at once, it is more likely that we are cut off: nothing is evicted. If most of
//! a zone fails, a small cluster evicts nothing and a large one slowly.

use super::{health, taints};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use std::collections::HashMap;
use std::time::Duration;

/// On a node: its zone.
pub(crate) const ZONE: &str = "topology.kubernetes.io/zone";
/// On a node: its region.
pub(crate) const REGION: &str = "topology.kubernetes.io/region";

/// Rate limits for evicting pods from the unhealthy nodes of a zone.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct EvictionRates {
    /// Nodes per second. Default: 0.1.
    #[doc(alias = "node-eviction-rate")]
    pub usual: f64,
    /// Nodes per second when a large zone is unhealthy. Default: 0.01.
    #[doc(alias = "secondary-node-eviction-rate")]
    pub reduced: f64,
    /// The fraction of unhealthy nodes, if more than two, at which a zone is unhealthy. Default: 0.55.
    #[doc(alias = "unhealthy-zone-threshold")]
    pub unhealthy: f64,
    /// The node count up to which a zone is small; evictions stop while a small zone is unhealthy. Default: 50.
    #[doc(alias = "large-cluster-size-threshold")]
    pub small: usize,
}

impl Default for EvictionRates {
    fn default() -> Self {
        Self { usual: 0.1, reduced: 0.01, unhealthy: 0.55, small: 50 }
    }
}

/// What may happen to the pods of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Eviction {
    /// They may be driven away.
    Allowed,
    /// Not yet.
    Later,
    /// Nothing is to be driven away anywhere.
    Off,
}

/// When the next node of each zone may be drained.
#[derive(Debug, Default)]
pub(super) struct Pace {
    rates: EvictionRates,
    next: HashMap<[String; 2], Timestamp>,
}

/// Whether a node says anything about how its zone is.
fn counts(node: &Node) -> bool {
    node.metadata
        .labels
        .as_ref()
        .is_none_or(|labels| !labels.contains_key("node.kubernetes.io/exclude-disruption"))
}

/// The region and zone of a node in one word, as upstream has it; empty if it has neither.
pub(crate) fn zone_key(node: &Node) -> String {
    let [region, zone] = zone(node);
    if region.is_empty() && zone.is_empty() { String::new() } else { format!("{region}:\0:{zone}") }
}

/// Zones of one name in two regions are two.
fn zone(node: &Node) -> [&str; 2] {
    let label = |name| node.metadata.labels.as_ref()?.get(name).map(String::as_str);
    [REGION, ZONE].map(|name| label(name).unwrap_or_default())
}

/// The index of the nodes that count: by their health, and by their zone and health.
pub(super) const BY_HEALTH: &str = "health";

pub(super) fn health_words(node: &Node) -> Vec<String> {
    let health = if health::is_ready(node) { "ready" } else { "failing" };
    if counts(node) { vec![health.to_owned(), in_zone(node, health)] } else { Vec::new() }
}

fn in_zone(node: &Node, health: &str) -> String {
    zone_key(node) + "\0" + health
}

impl Pace {
    pub(super) fn new(rates: EvictionRates) -> Self {
        Self { rates, next: HashMap::new() }
    }

    /// Whether this node may be drained now; counts as doing so if it needs it. `count` reads [`BY_HEALTH`].
    pub(super) fn allow(&mut self, node: &Node, count: impl Fn(&str) -> usize, now: Timestamp) -> Eviction {
        if count("ready") == 0 && count("failing") > 0 {
            return Eviction::Off;
        }
        if taints::is_evicting(node) {
            return Eviction::Allowed;
        }
        let [ready, failing] = ["ready", "failing"].map(|health| count(&in_zone(node, health)));
        let size = ready + failing;
        let mostly = failing > 2 && failing as f64 >= size as f64 * self.rates.unhealthy && ready > 0;
        let rate = match mostly {
            true if size <= self.rates.small => 0.0,
            true => self.rates.reduced,
            false => self.rates.usual,
        };
        let zone = zone(node).map(str::to_owned);
        // A rate of nothing is no time at all.
        let Ok(interval) = Duration::try_from_secs_f64(rate.recip()) else { return Eviction::Later };
        if self.next.get(&zone).is_some_and(|next| now < *next) {
            return Eviction::Later;
        }
        self.next.insert(zone, now.saturating_add(interval).unwrap_or(Timestamp::MAX));
        Eviction::Allowed
    }
}
