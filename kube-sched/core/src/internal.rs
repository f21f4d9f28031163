//! Not an API: what `takes_part!`, `kube-sched` and the other crates that are released with this one need of it.

use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::resource::v1::ResourceClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::snapshot::Storage;
use crate::{Error, NodeInfo, PodInfo, Snapshot};

pub use crate::field_error::{FieldErrors, format_errors};
pub use crate::framework::event::POD_ADDED;
pub use crate::framework::memo::PluginCache;
pub use crate::framework::observer::ObserverHandle;
pub use crate::framework::plugin::{ACCESSORS, ImplementedPoints, NotImplemented, Probe, fork_plugin};
pub use crate::has_metadata::HasMetadata;
pub use crate::plugins::balanced::NodeResourcesBalancedAllocation;
pub use crate::plugins::node_affinity::NodeAffinity;
pub use crate::plugins::node_fit::NodeResourcesFit;
pub use crate::plugins::pod_affinity::InterPodAffinity;
pub use crate::plugins::preemption::DefaultPreemption;
pub use crate::plugins::spread::PodTopologySpread;
pub use crate::plugins::volumes::VolumeBinding;
pub use crate::queue::arrivals::QueueArrival;
pub use crate::queue::hints::HintMetrics;
pub use crate::queue::rejections::RejectedPods;
pub use crate::queue::scheduling_queue::{QueueSizes, SchedulingQueue};
#[cfg(feature = "client")]
pub use crate::request::{MAX_ATTEMPTS, UntypedApi, decode};
pub use crate::schedule::cycle::{find_feasible_nodes, run_post_filter, score_and_select};
pub use crate::schedule::engine::{Engine, PermitTimeouts, ProfileWithCache, ReserveEvent};
pub use crate::shared::Interners;
pub use crate::simulation::control_plane::{Changes, ControlPlane, Replica, SimulationExt};
pub use crate::slice_tracker::{ResourceSliceTracker, TaintRule};
pub use crate::snapshot::default_selectors::SelectingKind;
pub use crate::snapshot::devices::{
    DevicePlan, PlannedClaim, ResourceClaimChange, allocation, claim_key, extended_claim_owner,
};
pub use crate::snapshot::gangs::{GangKey, Gangs};
pub use crate::snapshot::storage::{Claim, PodVolumeBindings, Volume};
#[cfg(any(test, feature = "testing"))]
pub use crate::testing::bench_workload::{BenchWorkload, HIGH_PRIORITY, SHAPES};
#[cfg(any(test, feature = "testing"))]
pub use crate::testing::replay::{Replay, ReplayStats};
pub use crate::workload::{PodGroupPolicy, Workload, preserve_workload_ref};

/// Parses a node, which shares its image and feature names with the other nodes of `interners`.
pub fn parse_node(node: &Node, interners: &mut Interners) -> Result<NodeInfo, Error> {
    NodeInfo::parse_interned(node, &mut interners.names)
}

/// Parses an admitted pod, which shares its template with the identical pods of `interners`.
pub fn parse_pod(pod: Pod, interners: &mut Interners) -> Result<PodInfo, Error> {
    PodInfo::parse_interned(pod, &mut interners.templates)
}

pub fn gangs(snapshot: &Snapshot) -> &Gangs {
    snapshot.gangs()
}

pub fn gangs_mut(snapshot: &mut Snapshot) -> &mut Gangs {
    snapshot.gangs_mut()
}

/// Adds or replaces a ResourceClaim, and returns what has changed.
pub fn apply_claim(snapshot: &mut Snapshot, claim: ResourceClaim) -> ResourceClaimChange {
    snapshot.devices_mut().apply_claim(claim)
}

pub fn parsed_claim<'a>(storage: &'a Storage, key: &str) -> Option<&'a Claim> {
    storage.claim(key)
}

/// Sets or removes the selector of a Service or workload, by which its pods are spread by default.
pub fn upsert_selecting(
    snapshot: &mut Snapshot,
    kind: SelectingKind,
    namespace: &str,
    name: &str,
    selector: Option<&LabelSelector>,
) {
    snapshot.upsert_selecting(kind, namespace, name, selector);
}

/// Whether a selector gives the pod the default topology spread constraints.
pub fn has_default_constraints(snapshot: &Snapshot, pod: &PodInfo) -> bool {
    !snapshot.default_constraints(pod).is_empty()
}
