//! Decides which pods are admitted under node pressure, and which are never evicted.

use k8s_openapi::api::core::v1::{Pod, Toleration};

use super::{
    mirror::{is_mirror, is_static},
    resources::{QosClass, qos_class},
};

/// The lowest priority of system-critical pods.
const SYSTEM_CRITICAL_PRIORITY: i32 = 2_000_000_000;
/// The node pressure condition types.
const PRESSURE_CONDITIONS: [&str; 3] = ["MemoryPressure", "DiskPressure", "PIDPressure"];

/// Returns whether a pod is critical: a static pod, a mirror pod, or one with system-critical priority.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    let priority = pod.spec.as_ref().and_then(|spec| spec.priority);
    is_static(pod) || is_mirror(pod) || priority.is_some_and(|priority| priority >= SYSTEM_CRITICAL_PRIORITY)
}

/// Returns the rejection message if node pressure prevents admitting a pod. Under memory pressure alone, only
/// BestEffort pods without a matching toleration are rejected.
pub(crate) fn rejection_message(pod: &Pod, pressures: [bool; 3]) -> Option<String> {
    if pressures == [false; 3] || is_critical(pod) {
        return None;
    }
    let tolerates = |toleration: &Toleration| {
        let taint = "node.kubernetes.io/memory-pressure";
        let key = toleration.key.as_deref().unwrap_or_default();
        let exists = toleration.operator.as_deref() == Some("Exists");
        let value = toleration.value.as_deref().unwrap_or_default();
        let effect = toleration.effect.as_deref().unwrap_or_default();
        matches!(effect, "" | "NoSchedule")
            && (key == taint || key.is_empty())
            && (exists || value.is_empty())
    };
    let mut tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    let only_memory = pressures == [true, false, false];
    if only_memory && (qos_class(pod) != QosClass::BestEffort || tolerations.any(tolerates)) {
        return None;
    }
    let names: Vec<&str> =
        PRESSURE_CONDITIONS.into_iter().zip(pressures).filter(|(_, on)| *on).map(|(name, _)| name).collect();
    Some(format!("The node had condition: [{}]. ", names.join(" ")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn memory_pressure_rejects_only_best_effort_pods() {
        let check = |spec: Value, pressures: [bool; 3], expected: Option<&str>| {
            let mut spec = spec;
            let resources = spec["resources"].take();
            spec["containers"] = json!([{"name": "c", "resources": resources}]);
            let spec = from_value(spec.clone()).expect("a specification");
            let found = rejection_message(&Pod { spec: Some(spec), ..Pod::default() }, pressures);
            assert_eq!(found.as_deref(), expected, "{pressures:?}");
        };
        let memory = [true, false, false];
        let both = [true, true, false];
        let tolerations = json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]);
        let burstable = json!({"resources": {"requests": {"memory": "1Mi"}}});
        check(json!({}), [false; 3], None);
        check(json!({}), memory, Some("The node had condition: [MemoryPressure]. "));
        check(burstable.clone(), memory, None);
        check(json!({"tolerations": tolerations}), memory, None);
        check(burstable, both, Some("The node had condition: [MemoryPressure DiskPressure]. "));
        check(
            json!({"tolerations": tolerations}),
            both,
            Some("The node had condition: [MemoryPressure DiskPressure]. "),
        );
        check(json!({"priority": SYSTEM_CRITICAL_PRIORITY}), both, None);
    }
}
