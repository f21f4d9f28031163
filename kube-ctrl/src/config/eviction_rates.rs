//! Rate limits for evicting pods from unhealthy nodes.

/// Rate limits for evicting pods from the unhealthy nodes of a zone, named as upstream's flags.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct EvictionRates {
    /// The number of nodes per second whose pods are evicted while the zone is healthy. Default: 0.1.
    pub node_eviction_rate: f64,
    /// The number of nodes per second whose pods are evicted while a large zone is unhealthy. Default: 0.01.
    pub secondary_node_eviction_rate: f64,
    /// The fraction of unhealthy nodes at which a zone counts as unhealthy, provided that more than two nodes
    /// are unhealthy. Default: 0.55.
    pub unhealthy_zone_threshold: f64,
    /// The node count up to which a zone is small; evictions stop while a small zone is unhealthy. Default: 50.
    pub large_cluster_size_threshold: usize,
}

impl Default for EvictionRates {
    fn default() -> Self {
        Self {
            node_eviction_rate: 0.1,
            secondary_node_eviction_rate: 0.01,
            unhealthy_zone_threshold: 0.55,
            large_cluster_size_threshold: 50,
        }
    }
}
