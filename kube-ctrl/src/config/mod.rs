//! The settings of the controller manager and of the built-in controllers, with their defaults and validation.
//!
//! | module | purpose |
//! |---|---|
//! | `autoscaling` | settings of all HorizontalPodAutoscalers |
//! | `cidr_pool` | a cluster CIDR, divided into nodes' pod CIDRs |
//! | `controller_names` | the names and aliases that [`Config::controllers`] accepts |
//! | `eviction_rates` | how fast pods are evicted from unhealthy nodes |
//! | `recycler` | custom recycler pod templates |

mod autoscaling;
mod cidr_pool;
pub(crate) mod controller_names;
mod eviction_rates;
mod recycler;

pub use autoscaling::AutoscalingConfig;
pub(crate) use autoscaling::MAX_SCALING_WINDOW;
pub(crate) use cidr_pool::Pool;
pub use eviction_rates::EvictionRates;
pub use recycler::RecyclerTemplates;

use crate::Clock;
use crate::error::{Error, Result};
use controller_names::{DISABLED_BY_DEFAULT, resolve_alias};
use std::time::Duration;

/// The default recycler image, which is the same as upstream's.
const RECYCLER_IMAGE: &str = "registry.k8s.io/build-image/debian-base:bookworm-v1.0.4";

/// Settings of the [`ControllerManager`](crate::ControllerManager).
#[derive(Clone, Debug)]
pub struct Config {
    /// The controllers to run, by name or by upstream's legacy alias. `*` enables all but
    /// `selinux-warning-controller`, and `-name` disables one. Default: `["*"]`.
    pub controllers: Vec<String>,
    /// The CA bundle, as PEM, for the `kube-root-ca.crt` ConfigMaps and the API server's ClusterTrustBundle. Default: empty, which publishes none.
    pub root_ca: String,
    /// The CA bundle, as PEM, for a namespace that has no `kube-root-ca.crt` while `root_ca` is empty. It never replaces
    /// one. Default: empty, which publishes none.
    pub fallback_root_ca: String,
    /// The CIDR that nodes' pod CIDRs are allocated from, or for dual-stack one per IP family, comma-separated.
    /// Default: `10.244.0.0/16`.
    pub cluster_cidr: String,
    /// The prefix length of a node's IPv4 pod CIDR. Default: 24.
    pub node_cidr_mask: u8,
    /// The prefix length of a node's IPv6 pod CIDR. Default: 64.
    pub node_cidr_mask_ipv6: u8,
    /// The Service CIDRs, which are excluded from pod CIDR allocation. Default: none.
    pub service_cidrs: Vec<ipnet::IpNet>,
    /// The maximum number of endpoints per EndpointSlice, 1 to 1000. Default: 100.
    pub max_endpoints_per_slice: usize,
    /// The maximum number of addresses mirrored per subset of custom Endpoints, 1 to 1000. Default: 1000.
    pub max_mirrored_endpoints: usize,
    /// How long a node may miss heartbeats before it counts as unreachable. Default: 50 s.
    pub node_monitor_grace: Duration,
    /// How long after its creation a node may go without a first heartbeat before it counts as unreachable. Default: 1
    /// min.
    pub node_startup_grace: Duration,
    /// How often a node that is not ready is checked, and how soon an expired heartbeat is noticed. Default: 5 s.
    pub node_monitor_period: Duration,
    /// How fast pods are evicted from unhealthy nodes. Default: as upstream.
    pub eviction_rates: EvictionRates,
    /// How many terminated pods are kept before the oldest are deleted; 0 keeps all. Default: 12500.
    pub terminated_pod_threshold: usize,
    /// Settings for all HorizontalPodAutoscalers. Default: as upstream.
    pub autoscaling: AutoscalingConfig,
    /// The image whose `find` scrubs volumes with the reclaim policy `Recycle`. Default: Debian, as upstream.
    pub recycler_image: String,
    /// Recycler pod templates to use instead of [`Config::recycler_image`]. Default: none.
    pub recycler_templates: RecyclerTemplates,
    /// How long a node that is not ready may keep a mounted volume that no pod needs there, before it is
    /// force-detached. With `None` it stays until the node is marked out of service, or, if the node was deleted, until
    /// the `VolumeAttachment` is deleted. Default: 6 min.
    pub force_detach_after: Option<Duration>,
    /// An auto-generated service account token Secret is invalidated after being unused for this long, and deleted
    /// after the same period again. Default: 365 days.
    pub legacy_token_period: Duration,
    /// The capacity of each controller's work queue, in keys. After an overflow all keys are requeued. Default: 100000.
    pub queue_capacity: usize,
    /// The wall clock. Default: [`Clock::system`].
    pub clock: Clock,
    /// The seed for jitter, which makes a run reproducible. Default: 0.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            controllers: vec!["*".into()],
            root_ca: String::new(),
            fallback_root_ca: String::new(),
            cluster_cidr: "10.244.0.0/16".into(),
            node_cidr_mask: 24,
            node_cidr_mask_ipv6: 64,
            service_cidrs: Vec::new(),
            max_endpoints_per_slice: 100,
            max_mirrored_endpoints: 1000,
            node_monitor_grace: Duration::from_secs(50),
            node_startup_grace: Duration::from_secs(60),
            node_monitor_period: Duration::from_secs(5),
            eviction_rates: EvictionRates::default(),
            terminated_pod_threshold: 12_500,
            autoscaling: AutoscalingConfig::default(),
            recycler_image: RECYCLER_IMAGE.into(),
            recycler_templates: RecyclerTemplates::default(),
            force_detach_after: Some(Duration::from_mins(6)),
            legacy_token_period: Duration::from_hours(24 * 365),
            queue_capacity: 100_000,
            clock: Clock::system(),
            seed: 0,
        }
    }
}

impl Config {
    /// Validates the settings that can be checked without a cluster.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid.
    pub fn validate(&self) -> Result<()> {
        for entry in &self.controllers {
            let name = entry.trim_start_matches('-');
            let is_known =
                controller_names::all().any(|known| known == name) || resolve_alias(name).is_some();
            if entry != "*" && !is_known {
                return Err(Error::Config("unknown controller name"));
            }
        }
        if self.queue_capacity == 0 {
            return Err(Error::Config("the work queue capacity is zero"));
        }
        if self.node_monitor_period.is_zero() {
            return Err(Error::Config("the node monitor period is zero"));
        }
        let slice_sizes = 1..=1000;
        if !slice_sizes.contains(&self.max_endpoints_per_slice)
            || !slice_sizes.contains(&self.max_mirrored_endpoints)
        {
            return Err(Error::Config("the maximum number of endpoints per EndpointSlice must be 1 to 1000"));
        }
        if self.legacy_token_period.is_zero() {
            return Err(Error::Config("the legacy token clean-up period is zero"));
        }
        self.recycler_templates.validate()?;
        self.autoscaling.validate()?;
        self.pod_cidr_pools().map(|_| ())
    }

    /// Returns the pools of pod CIDRs: one, or one per IP family for dual-stack.
    pub(crate) fn pod_cidr_pools(&self) -> Result<Vec<Pool>> {
        Pool::parse_list(&self.cluster_cidr, self.node_cidr_mask, self.node_cidr_mask_ipv6)
    }

    /// Whether a controller is enabled.
    pub fn runs(&self, name: &str) -> bool {
        let matches_name = |entry: &str| entry == name || resolve_alias(entry) == Some(name);
        let is_disabled =
            self.controllers.iter().any(|entry| entry.strip_prefix('-').is_some_and(matches_name));
        let is_default = !DISABLED_BY_DEFAULT.contains(&name);
        !is_disabled
            && self.controllers.iter().any(|entry| (is_default && entry == "*") || matches_name(entry))
    }
}
