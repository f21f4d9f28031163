//! The `VolumeBinding` plugin, which schedules a pod where its PVCs are bound or can be bound.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;

use super::matching::{ProvisionError, check_provisionable, find_matching_volume, is_delayed_binding};
use super::{PvcReference, pvc_references, storage_hint, unresolvable};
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
    pub(super) shape: Vec<UtilizationShapePoint>,
}

impl Default for VolumeBinding {
    /// Upstream's defaults: a bind timeout of ten minutes, and a preference for the node with the most free
    /// capacity.
    fn default() -> Self {
        let shape = vec![
            UtilizationShapePoint { utilization: 0, score: 10 },
            UtilizationShapePoint { utilization: 100, score: 0 },
        ];
        Self { timeout: Duration::from_secs(600), shape }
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
        let mut plugin = Self::default();
        if let Some(seconds) = bind_timeout_seconds {
            if seconds < 0 {
                let reason = "invalid BindTimeoutSeconds, should not be a negative value";
                errors.invalid("bindTimeoutSeconds", seconds, reason);
            }
            plugin.timeout = Duration::from_secs(seconds.unsigned_abs());
        }
        if let Some(shape) = shape
            && !shape.is_empty()
        {
            check_shape("shape", &shape, &mut errors);
            plugin.shape = shape;
        }

        errors_to_result(Self::NAME, errors)?;
        Ok(plugin)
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
            check_claim(storage, cycle.pod, &reference)?;
        }

        // Only the PV controller can bind these, and it does so without a node.
        for claim in super::claims(cycle.snapshot, cycle.pod) {
            if !claim.is_bound() && (claim.volume.is_some() || !is_delayed_binding(storage, claim)) {
                return Err(unresolvable("pod has unbound immediate PersistentVolumeClaims"));
            }
        }
        Ok(FeasibleNodes::All)
    }
}

/// Checks that a PVC exists, is neither lost nor being deleted, and is owned by the pod if it is ephemeral.
fn check_claim(storage: &Storage, pod: &PodInfo, reference: &PvcReference) -> Result<(), Status> {
    let name = reference.name();
    let Some(claim) = storage.claim(&reference.key) else {
        return Err(unresolvable(if reference.ephemeral {
            format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}")
        } else {
            format!("persistentvolumeclaim {name:?} not found")
        }));
    };

    if claim.is_lost() {
        let volume = claim.volume.as_deref().unwrap_or_default();
        return Err(unresolvable(format!(
            "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"
        )));
    }
    if claim.object.metadata.deletion_timestamp.is_some() {
        return Err(unresolvable(format!("persistentvolumeclaim {name:?} is being deleted")));
    }
    if claim.size == 0 && has_malformed_size(claim) {
        return Err(unresolvable(format!(
            "persistentvolumeclaim {name:?} requests an invalid quantity of storage"
        )));
    }

    let mut owners = claim.object.metadata.owner_references.iter().flatten();
    if reference.ephemeral && !owners.any(|owner| owner.controller == Some(true) && *owner.uid == *pod.uid) {
        return Err(unresolvable(format!(
            "PVC {} was not created for pod {} (pod is not owner)",
            reference.key, pod.key
        )));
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
        if bound.is_empty() && unbound.is_empty() {
            return None;
        }
        unbound.sort_by_key(|claim| claim.size);
        Some(Self { storage: snapshot.storage(), bound, unbound })
    }

    pub(super) fn has_unbound(&self) -> bool {
        !self.unbound.is_empty()
    }

    /// Returns the PV bindings and provisioning needed on a node, or the reasons why the node does not fit.
    pub(super) fn plan(&self, node: NodeView<'_>) -> Result<PodVolumeBindings, Status> {
        let bound_conflict = self.check_bound_claims(node);
        let plan = self.match_unbound(node);
        // A node may fail for both kinds of PVC, and then the status has both reasons.
        let reasons =
            [bound_conflict, plan.as_ref().err().copied()].into_iter().flatten().map(Reason::volume);
        match Status::from_reasons(Code::Unresolvable, reasons) {
            Some(status) => Err(status),
            None => Ok(plan.unwrap_or_default()),
        }
    }

    /// Returns the reason why the node cannot use one of the bound PVs, if any.
    fn check_bound_claims(&self, node: NodeView<'_>) -> Option<&'static str> {
        let labels = &node.info()?.labels;
        for name in self.bound.iter().filter_map(|claim| claim.volume.as_deref()) {
            let Some(volume) = self.storage.volume(name) else { return Some(REASON_PV_NOT_EXIST) };
            if !volume.reachable_from(labels) {
                return Some(REASON_NODE_CONFLICT);
            }
        }
        None
    }

    /// Finds a PV for each unbound PVC, or plans to provision one. The error is the reason that the pod's status gives.
    fn match_unbound(&self, node: NodeView<'_>) -> Result<PodVolumeBindings, &'static str> {
        let mut plan = PodVolumeBindings::default();
        let Some(info) = node.info() else { return Ok(plan) };
        for claim in &self.unbound {
            match &claim.selected_node {
                // An earlier attempt has started provisioning for that node.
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
        let Some(claims) = PodVolumeClaims::for_pod(snapshot, binding.pod) else { return Ok(()) };
        let Some(node) = snapshot.node(binding.node) else { return Ok(()) };
        let plan = claims.plan(node)?;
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
