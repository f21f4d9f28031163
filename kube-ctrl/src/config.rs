//! What the caller decides.

use crate::controllers::ROWS;
use crate::horizontalpodautoscaler::AutoscalingConfig;
use crate::persistentvolume::RecyclerTemplates;
use crate::upstream::renamed;
use crate::{Clock, Error, Result};
use std::time::Duration;

/// The names of all controllers, as upstream's `--controllers` flag knows them.
pub fn controllers() -> Vec<&'static str> {
    ROWS.iter().map(|row| row.name).collect()
}

/// The names of the first thirteen controllers.
#[deprecated(
    note = "its length is part of its type, so that it cannot name those that came later: use `controllers()`"
)]
pub const CONTROLLERS: [&str; 13] = [
    "namespace-controller",
    "serviceaccount-controller",
    "root-ca-certificate-publisher-controller",
    "replicaset-controller",
    "deployment-controller",
    "endpointslice-controller",
    "endpoints-controller",
    "node-lifecycle-controller",
    "taint-eviction-controller",
    "node-ipam-controller",
    "garbage-collector-controller",
    "pod-garbage-collector-controller",
    "resourceclaim-controller",
];

/// Settings of the [`ControllerManager`](crate::ControllerManager).
#[derive(Clone, Debug)]
pub struct Config {
    /// The controllers to run, by name or by upstream's name for it in earlier releases; `*` stands for all, `-name` leaves one out.
    /// Default: `["*"]`.
    pub controllers: Vec<String>,
    /// The certificate authority, as PEM, that `kube-root-ca.crt` config maps carry. Default: empty, which publishes none.
    pub root_ca: String,
    /// The network that nodes get their pod networks from, as `address/length`, or one of each family with a comma between them.
    /// Default: `10.244.0.0/16`.
    pub cluster_cidr: String,
    /// The prefix length of one node's IPv4 pod network. Default: 24.
    pub node_cidr_mask: u8,
    /// The same for IPv6. Default: 64.
    pub node_cidr_mask_ipv6: u8,
    /// The ranges of services, of which no node gets a part. Default: none.
    pub service_cidrs: Vec<ipnet::IpNet>,
    /// The most endpoints that are put into a slice, 1 to 1000. Default: 100.
    pub max_endpoints_per_slice: usize,
    /// The most addresses of a subset of hand-written Endpoints that get into a slice, 1 to 1000. Default: 1000.
    pub max_mirrored_endpoints: usize,
    /// How long a node may be silent before it counts as unreachable. Default: 40 s.
    pub node_monitor_grace: Duration,
    /// The same for a node that has never reported, from its creation. Default: 1 min.
    pub node_startup_grace: Duration,
    /// How often nodes are looked at. Default: 5 s.
    pub node_monitor_period: Duration,
    /// How many ended pods are kept before the oldest are deleted; 0 keeps all. Default: 12500.
    pub terminated_pod_threshold: usize,
    /// What holds for all HorizontalPodAutoscalers. Default: as upstream.
    pub autoscaling: AutoscalingConfig,
    /// The image whose `find` empties volumes with the reclaim policy `Recycle`. Default: Debian, as upstream.
    pub recycler_image: String,
    /// The pods that do so instead. Default: none.
    pub recycler_templates: RecyclerTemplates,
    /// How long a node that is not ready may keep a volume that it has mounted and that nobody wants there; `None`: until it is marked as out
    /// of service, and on a node that was deleted until somebody deletes the `VolumeAttachment`. Default: 6 min.
    pub force_detach_after: Option<Duration>,
    /// After so long without a use a token in a Secret that was made by itself is invalid, and after as long again deleted. Default: 365 days.
    pub legacy_token_period: Duration,
    /// How many keys may wait in one controller's queue. Where there are more, everything is looked at again. Default: 100000.
    pub queue_capacity: usize,
    /// The wall clock. Default: [`Clock::system`].
    pub clock: Clock,
    /// What decides jitter, for a run to be repeatable. Default: 0.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            controllers: vec!["*".into()],
            root_ca: String::new(),
            cluster_cidr: "10.244.0.0/16".into(),
            node_cidr_mask: 24,
            node_cidr_mask_ipv6: 64,
            service_cidrs: Vec::new(),
            max_endpoints_per_slice: crate::endpointslice::CAPACITY,
            max_mirrored_endpoints: crate::endpointslicemirroring::CAPACITY,
            node_monitor_grace: Duration::from_secs(40),
            node_startup_grace: Duration::from_secs(60),
            node_monitor_period: Duration::from_secs(5),
            terminated_pod_threshold: 12_500,
            autoscaling: AutoscalingConfig::default(),
            recycler_image: crate::persistentvolume::RECYCLER_IMAGE.into(),
            recycler_templates: RecyclerTemplates::default(),
            force_detach_after: Some(crate::attachdetach::PATIENCE),
            legacy_token_period: crate::serviceaccounttoken::YEAR,
            queue_capacity: 100_000,
            clock: Clock::system(),
            seed: 0,
        }
    }
}

impl Config {
    /// Checks what can be checked without a cluster.
    ///
    /// # Errors
    /// [`Error::Config`] says what is wrong.
    pub fn validate(&self) -> Result<()> {
        let named = |name: &str| ROWS.iter().any(|row| row.name == name) || renamed(name).is_some();
        let known = |name: &String| name == "*" || named(name.trim_start_matches('-'));
        if !self.controllers.iter().all(known) {
            return Err(Error::Config("an unknown controller is named"));
        }
        if self.queue_capacity == 0 {
            return Err(Error::Config("the queue capacity is zero"));
        }
        if self.node_monitor_period.is_zero() {
            return Err(Error::Config("the node monitor period is zero"));
        }
        if ![self.max_endpoints_per_slice, self.max_mirrored_endpoints].iter().all(|n| (1..=1000).contains(n))
        {
            return Err(Error::Config("a slice must have room for 1 to 1000 endpoints"));
        }
        if self.legacy_token_period.is_zero() {
            return Err(Error::Config("the period of legacy tokens is zero"));
        }
        self.recycler_templates.validate()?;
        self.autoscaling.validate()?;
        crate::nodeipam::Pool::all(self).map(|_| ())
    }

    /// Whether a controller is to run.
    pub fn runs(&self, name: &str) -> bool {
        let is_meant = |word: &str| word == name || renamed(word) == Some(name);
        let off = self.controllers.iter().any(|word| word.strip_prefix('-').is_some_and(is_meant));
        !off && self.controllers.iter().any(|word| word == "*" || is_meant(word))
    }
}
