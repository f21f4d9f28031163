//! The `VolumeBinding` plugin, which schedules a pod where its PVCs are bound or can be bound.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use super::matching::{ProvisionError, check_provisionable, find_matching_volume, is_delayed_binding};
use super::{PvcReference, pvc_references, storage_hint};
use crate::Error;
use crate::field_error::FieldErrors;
use crate::framework::{
    Binding, ClusterEvent, Code, Cycle, EventKind, FeasibleNodes, Filter, Hint, NodeFilter, Plugin,
    PluginArgs, PreFilter, QueueingHints, Reason, Reserve, Status,
};
use crate::plugins::args::{UtilizationShapePoint, check_shape, decode, errors_to_result};
use crate::pod::PodInfo;
use crate::snapshot::{Claim, NodeView, PodVolumeBindings, Snapshot, Storage};

const REASON_BIND_CONFLICT: &str = "node(s) didn't find available persistent volumes to bind";
const REASON_NODE_CONFLICT: &str = "node(s) didn't match PersistentVolume's node affinity";
const REASON_NOT_ENOUGH_SPACE: &str = "node(s) did not have enough free storage";
const REASON_PV_NOT_EXIST: &str = "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)";

/// Filters for nodes that can access the volumes of the pod's PVCs. A PVC with a `WaitForFirstConsumer` StorageClass is
/// bound to a PV that suits the node, or has one provisioned, before the pod is bound. From Kubernetes 1.37 on, nodes are
/// scored by how much of their storage such PVCs would take.
#[derive(Debug, Clone)]
pub struct VolumeBinding {
    pub(super) timeout: Duration,
    /// The capacity scoring function, as points from utilization in percent to a score of 0 to 10.
    pub(super) shape: Vec<(i64, i64)>,
}

impl Default for VolumeBinding {
    /// Upstream's defaults: a bind timeout of ten minutes, and a preference for the node with the most free
    /// capacity.
    fn default() -> Self {
        Self { timeout: Duration::from_secs(600), shape: vec![(0, 10), (100, 0)] }
    }
}

impl VolumeBinding {
    /// The plugin's name.
    pub const NAME: &str = "VolumeBinding";

    /// Parses `VolumeBindingArgs`: `bindTimeoutSeconds`, and the `shape` of capacity scoring.
    ///
    /// # Errors
    /// [`Error::PluginArgs`] when the arguments are not valid.
    pub fn from_args(args: &PluginArgs) -> Result<Self, Error> {
        let VolumeBindingArgs { bind_timeout_seconds, shape } =
            decode(Self::NAME, args, &["bindTimeoutSeconds", "shape"])?;
        let mut errors = FieldErrors::default();
        let negative = bind_timeout_seconds.filter(|seconds| *seconds < 0);
        if let Some(seconds) = negative {
            let reason = "invalid BindTimeoutSeconds, should not be a negative value";
            errors.invalid("bindTimeoutSeconds", seconds, reason);
        }
        let shape = shape.filter(|shape| !shape.is_empty());
        if let Some(shape) = &shape {
            check_shape("shape", shape, &mut errors);
        }
        errors_to_result(Self::NAME, errors)?;
        let defaults = Self::default();
        Ok(Self {
            timeout: bind_timeout_seconds
                .map_or(defaults.timeout, |seconds| Duration::from_secs(seconds.unsigned_abs())),
            shape: shape.map_or(defaults.shape, |shape| {
                shape.iter().map(|point| (point.utilization, point.score)).collect()
            }),
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct VolumeBindingArgs {
    bind_timeout_seconds: Option<i64>,
    shape: Option<Vec<UtilizationShapePoint>>,
}

impl Plugin for VolumeBinding {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(PreFilter, Filter, Score, Reserve, PreBind, QueueingHints);

    fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
        // Its reservations are in the snapshot.
        Some(self)
    }
}

impl PreFilter for VolumeBinding {
    fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
        let storage = cycle.snapshot.storage();
        for reference in pvc_references(cycle.pod) {
            check_claim(storage, cycle.pod, &reference)
                .map_err(Reason::volume)
                .map_err(Status::unresolvable)?;
        }
        let immediate = |claim: &&Claim| {
            !claim.is_bound() && (claim.volume.is_some() || !is_delayed_binding(storage, claim))
        };
        match super::claims(cycle.snapshot, cycle.pod).find(immediate) {
            Some(_) => {
                Err(Status::unresolvable(Reason::volume("pod has unbound immediate PersistentVolumeClaims")))
            }
            None => Ok(FeasibleNodes::All),
        }
    }
}

/// Checks that a PVC exists, is neither lost nor being deleted, and is owned by the pod if it is ephemeral.
fn check_claim(storage: &Storage, pod: &PodInfo, reference: &PvcReference) -> Result<(), String> {
    let name = reference.name();
    let Some(claim) = storage.claim(&reference.key) else {
        return Err(if reference.ephemeral {
            format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}")
        } else {
            format!("persistentvolumeclaim {name:?} not found")
        });
    };
    let volume = claim.volume.as_deref().unwrap_or_default();
    if claim.is_lost() {
        return Err(format!(
            "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"
        ));
    }
    if claim.object.metadata.deletion_timestamp.is_some() {
        return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
    }
    if claim.size == 0 && has_malformed_size(claim) {
        return Err(format!("persistentvolumeclaim {name:?} requests an invalid quantity of storage"));
    }
    let mut owners = claim.object.metadata.owner_references.iter().flatten();
    let mut owned = || owners.any(|owner| owner.controller == Some(true) && *owner.uid == *pod.uid);
    if reference.ephemeral && !owned() {
        return Err(format!("PVC {} was not created for pod {} (pod is not owner)", reference.key, pod.key));
    }
    Ok(())
}

fn has_malformed_size(claim: &Claim) -> bool {
    let resources = claim.object.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let size = resources.and_then(|resources| resources.requests.as_ref()?.get("storage"));
    size.is_some_and(|size| crate::resources::value(&size.0).is_err())
}

/// A pod's bound and unbound PVCs, prepared for filtering nodes.
pub(super) struct PodVolumeClaims<'a> {
    storage: &'a Storage,
    bound: Vec<&'a Claim>,
    /// The unbound PVCs, sorted by size with the smallest first, so that each PVC gets the smallest matching PV.
    unbound: Vec<&'a Claim>,
}

impl<'a> PodVolumeClaims<'a> {
    pub(super) fn for_pod(snapshot: &'a Snapshot, pod: &PodInfo) -> Option<Self> {
        let (bound, mut unbound): (Vec<_>, Vec<_>) =
            super::claims(snapshot, pod).partition(|claim| claim.is_bound());
        unbound.sort_by_key(|claim| claim.size);
        let any = !bound.is_empty() || !unbound.is_empty();
        any.then_some(Self { storage: snapshot.storage(), bound, unbound })
    }

    pub(super) fn has_unbound(&self) -> bool {
        !self.unbound.is_empty()
    }

    /// Returns the PV bindings and provisioning needed on a node, or the reasons why the node does not fit.
    pub(super) fn plan(&self, node: NodeView<'_>) -> Result<PodVolumeBindings, Status> {
        let bound_conflict = self.check_bound_claims(node);
        let plan = self.match_unbound(node);
        let reasons = bound_conflict.into_iter().chain(plan.as_ref().err().copied()).map(Reason::volume);
        match Status::from_reasons(Code::Unresolvable, reasons) {
            Some(status) => Err(status),
            None => Ok(plan.unwrap_or_default()),
        }
    }

    fn check_bound_claims(&self, node: NodeView<'_>) -> Option<&'static str> {
        let labels = node.info().map(|info| &info.labels)?;
        self.bound.iter().find_map(|claim| {
            let Some(volume) = self.storage.volume(claim.volume.as_deref()?) else {
                return Some(REASON_PV_NOT_EXIST);
            };
            (!volume.reachable_from(labels)).then_some(REASON_NODE_CONFLICT)
        })
    }

    fn match_unbound(&self, node: NodeView<'_>) -> Result<PodVolumeBindings, &'static str> {
        let mut plan = PodVolumeBindings::default();
        let Some(info) = node.info() else { return Ok(plan) };
        for claim in &self.unbound {
            match &claim.selected_node {
                Some(selected) if selected != node.name() => return Err(REASON_BIND_CONFLICT),
                Some(_) => plan.provisions.push((*claim).clone()),
                None => match find_matching_volume(self.storage, claim, &info.labels, &plan.bindings) {
                    Some(volume) => plan.bindings.push(((*claim).clone(), volume.clone())),
                    None => plan.provisions.push((*claim).clone()),
                },
            }
        }
        for claim in &plan.provisions {
            check_provisionable(self.storage, claim, &info.labels).map_err(|error| match error {
                ProvisionError::Unavailable => REASON_BIND_CONFLICT,
                ProvisionError::InsufficientCapacity => REASON_NOT_ENOUGH_SPACE,
            })?;
        }
        Ok(plan)
    }
}

impl Filter for VolumeBinding {
    fn compile<'a>(&'a self, cycle: &Cycle<'a>) -> Option<Box<dyn NodeFilter + 'a>> {
        Some(Box::new(PodVolumeClaims::for_pod(cycle.snapshot, cycle.pod)?))
    }
}

impl NodeFilter for PodVolumeClaims<'_> {
    fn check(&mut self, node: NodeView<'_>) -> Result<(), Status> {
        self.plan(node).map(drop)
    }
}

impl Reserve for VolumeBinding {
    fn reserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>) -> Result<(), Status> {
        let plan = match (PodVolumeClaims::for_pod(snapshot, binding.pod), snapshot.node(binding.node)) {
            (Some(claims), Some(node)) => claims.plan(node)?,
            _ => return Ok(()),
        };
        if !plan.is_empty() {
            snapshot.storage_mut().set_plan(binding.pod.key.clone(), binding.node, plan);
        }
        Ok(())
    }

    fn unreserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>) {
        if snapshot.storage().plan(&binding.pod.key).is_some() {
            snapshot.storage_mut().drop_plan(&binding.pod.key);
        }
    }
}

impl QueueingHints for VolumeBinding {
    fn events(&self) -> &'static [EventKind] {
        &[
            EventKind::NodeAdded,
            EventKind::NodeUpdated,
            EventKind::StorageChanged,
            EventKind::PodUpdated,
            EventKind::Unknown,
        ]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        match event {
            ClusterEvent::NodeUpdated { old, new } if old.labels == new.labels => Hint::Skip,
            event => storage_hint(pod, event).unwrap_or(Hint::Queue),
        }
    }
}
