//! Gang scheduling: the pods of a Workload's pod group are bound together or not at all.
//!
//! Disabled by default, as in Kubernetes v1.35, where the feature gates `GenericWorkload` and
//! `GangScheduling` enable it; here a profile enables the plugin. Upstream also reactivates previously
//! rejected members immediately; here they wait for a relevant cluster event. The PodGroups of later releases
//! are not supported.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::framework::{
    Binding, ClusterEvent, EventKind, Hint, Permit, PermitDecision, Plugin, PreEnqueue, QueueingHints, Status,
};
use crate::pod::PodInfo;
use crate::snapshot::{GangKey, Gangs, GateView, Snapshot};
use crate::workload::{WorkloadReference, reference};

/// How long the first pod of a gang waits at Permit for the others, as in upstream.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Gang scheduling: enqueues the pods of a group with a `gang` policy once `minCount` of them exist, and permits
/// binding once that many have a node.
#[derive(Debug, Default)]
pub(crate) struct GangScheduling {
    /// The Permit deadline of each waiting gang.
    deadlines: Mutex<HashMap<GangKey, Instant>>,
}

impl GangScheduling {
    /// The plugin's name.
    pub(crate) const NAME: &str = "GangScheduling";

    /// Returns the Permit timeout for a pod of the gang. All its pods share one deadline.
    fn permit_timeout(&self, gang: GangKey) -> Duration {
        let now = Instant::now();
        let mut deadlines = self.deadlines.lock();
        deadlines.retain(|_, deadline| *deadline > now);
        let deadline = deadlines.entry(gang).or_insert(now + PERMIT_TIMEOUT);
        deadline.duration_since(now)
    }
}

impl Plugin for GangScheduling {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    crate::takes_part!(PreEnqueue, Permit, QueueingHints);

    fn fork(self: Arc<Self>) -> Option<Arc<dyn Plugin>> {
        let deadlines = self.deadlines.lock().clone();
        Some(Arc::new(Self { deadlines: Mutex::new(deadlines) }))
    }
}

fn workload_key(pod: &PodInfo, reference: &WorkloadReference) -> String {
    format!("{}/{}", pod.namespace(), reference.name)
}

/// Returns the pod group's `minCount`, or `None` if it has no gang policy. The error tells which object is missing.
fn min_count(
    gangs: &Gangs,
    pod: &PodInfo,
    reference: &WorkloadReference,
) -> Result<Option<usize>, WorkloadRefError> {
    let workload = gangs.workload(&workload_key(pod, reference)).ok_or(WorkloadRefError::Workload)?;
    let policy = Gangs::policy(workload, &reference.pod_group).ok_or(WorkloadRefError::Group)?;
    let number = policy.gang.as_ref().map(|gang| usize::try_from(gang.min_count).unwrap_or_default());
    Ok(number)
}

/// A missing object that a pod's `workloadRef` refers to.
enum WorkloadRefError {
    Workload,
    Group,
}

fn missing_group_message(reference: &WorkloadReference) -> String {
    format!("pod group {:?} doesn't exist for a workload {:?}", reference.pod_group, reference.name)
}

impl PreEnqueue for GangScheduling {
    fn pre_enqueue(&self, pod: &PodInfo, view: &GateView) -> Result<(), Status> {
        let (Some(reference), Some(gang)) = (reference(pod), GangKey::of(pod)) else { return Ok(()) };
        let required = min_count(view.gangs(), pod, &reference).map_err(|missing| {
            Status::unresolvable(match missing {
                // The grammar mistake in this rejection message is intentional, to match upstream.
                WorkloadRefError::Workload => {
                    format!("waiting for pods's workload {:?} to appear in scheduling queue", reference.name)
                }
                WorkloadRefError::Group => missing_group_message(&reference),
            })
        })?;
        if view.gangs().members(&gang).count() < required.unwrap_or_default() {
            let reason = "waiting for minCount pods from a gang to appear in scheduling queue";
            return Err(Status::unresolvable(reason));
        }
        Ok(())
    }
}

impl Permit for GangScheduling {
    fn permit(&self, snapshot: &Snapshot, binding: &Binding<'_>) -> Result<PermitDecision, Status> {
        let pod = binding.pod;
        let (Some(reference), Some(gang)) = (reference(pod), GangKey::of(pod)) else {
            return Ok(PermitDecision::Allow);
        };
        let required = min_count(snapshot.gangs(), pod, &reference).map_err(|missing| {
            let namespace = pod.namespace();
            let name = &reference.name;
            Status::error(match missing {
                WorkloadRefError::Workload => {
                    let absent = format!("workload.scheduling.k8s.io {name:?} not found");
                    format!("failed to get workload {namespace}/{name}: {absent}")
                }
                WorkloadRefError::Group => missing_group_message(&reference),
            })
        })?;
        let Some(required) = required else { return Ok(PermitDecision::Allow) };

        // The pod being scheduled counts towards `minCount` too, although it is not yet assumed in the snapshot.
        let others = snapshot.gangs().members(&gang).filter(|key| ***key != *pod.key);
        let assigned: Vec<Arc<str>> = others.filter(|key| snapshot.pod(key).is_some()).cloned().collect();
        if assigned.len() + 1 < required {
            return Ok(PermitDecision::Wait(self.permit_timeout(gang)));
        }
        self.deadlines.lock().remove(&gang);
        Ok(PermitDecision::AllowTogether(assigned))
    }
}

impl QueueingHints for GangScheduling {
    fn events(&self) -> &'static [EventKind] {
        &[EventKind::GangMemberArrived, EventKind::WorkloadChanged, EventKind::Unknown]
    }

    fn hint(&self, pod: &PodInfo, event: &ClusterEvent) -> Hint {
        let should_queue = match event {
            ClusterEvent::GangMemberArrived(other) => GangKey::of(other) == GangKey::of(pod),
            ClusterEvent::WorkloadChanged { key } => {
                reference(pod).is_some_and(|reference| workload_key(pod, &reference) == **key)
            }
            ClusterEvent::Unknown => true,
            _ => false,
        };
        if should_queue { Hint::Queue } else { Hint::Skip }
    }
}
