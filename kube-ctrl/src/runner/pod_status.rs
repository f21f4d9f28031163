//! Builds patches of a pod's status.

use super::{Action, Patch, Target};
use crate::objects::pods::{Pod, condition};
use k8s_openapi::api::core::v1::PodCondition;
use serde_json::json;

/// Patches a pod's status with a condition and a phase, each optional, under a resourceVersion precondition.
/// `lastTransitionTime` is kept if the condition's status is unchanged.
pub(crate) fn patch_pod_status(
    pod: &Pod,
    new_condition: Option<PodCondition>,
    phase: Option<&str>,
) -> Action {
    let mut status = json!({});
    if let Some(new_condition) = &new_condition {
        let same =
            condition(pod, &new_condition.type_).filter(|existing| existing.status == new_condition.status);
        // An absent reason or message is sent as `null`, which removes the old one.
        status["conditions"] = json!([{
            "type": new_condition.type_,
            "status": new_condition.status,
            "reason": new_condition.reason,
            "message": new_condition.message,
            "lastTransitionTime": same.unwrap_or(new_condition).last_transition_time,
        }]);
        if new_condition.type_ == "DisruptionTarget" {
            status["conditions"][0]["observedGeneration"] = pod.metadata.generation.into();
        }
    }
    if let Some(phase) = phase {
        status["phase"] = phase.into();
        status["observedGeneration"] = pod.metadata.generation.into();
    }
    let meta = &pod.metadata;
    let body =
        json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version}, "status": status});
    Action::StrategicPatch(Box::new(Patch { target: Target::of(pod), subresource: Some("status"), body }))
}
