//! Builds patches of a pod's status.
//!
//! The patches are JSON rather than `k8s-openapi` types, which omit an absent field and so could not remove one.

use super::{Action, Patch, Target};
use crate::objects::pods::{Pod, condition};
use k8s_openapi::api::core::v1::PodCondition;
use serde_json::{Map, Value, json};

/// Patches a pod's status with a condition and a phase, each optional, under a resourceVersion precondition.
/// `lastTransitionTime` is kept if the condition's status is unchanged.
pub(crate) fn patch_pod_status(
    pod: &Pod,
    new_condition: Option<PodCondition>,
    phase: Option<&str>,
) -> Action {
    let meta = &pod.metadata;

    let mut status = Map::new();
    if let Some(new_condition) = &new_condition {
        // A strategic merge patch keeps the conditions of other types.
        status.insert("conditions".to_owned(), json!([condition_patch(pod, new_condition)]));
    }
    if let Some(phase) = phase {
        status.insert("phase".to_owned(), phase.into());
        status.insert("observedGeneration".to_owned(), meta.generation.into());
    }

    let body =
        json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": status});
    Action::StrategicPatch(Box::new(Patch { target: Target::of(pod), subresource: Some("status"), body }))
}

/// Returns the patch of one condition. A `DisruptionTarget` also records the generation of the disrupted pod.
fn condition_patch(pod: &Pod, new: &PodCondition) -> Value {
    let last_transition_time = match condition(pod, &new.type_) {
        Some(existing) if existing.status == new.status => &existing.last_transition_time,
        _ => &new.last_transition_time,
    };

    // An absent reason or message is sent as `null`, which removes the old one.
    let mut patch = json!({
        "type": new.type_,
        "status": new.status,
        "reason": new.reason,
        "message": new.message,
        "lastTransitionTime": last_transition_time,
    });
    if new.type_ == "DisruptionTarget" {
        patch["observedGeneration"] = pod.metadata.generation.into();
    }
    patch
}
