//! Decides which pods are admitted under node pressure, and which are never evicted.

use k8s_openapi::api::core::v1::{Pod, Toleration};

use super::{
    mirror::{is_mirror, is_static},
    resources::{QosClass, qos_class},
    spec::SYSTEM_CRITICAL_PRIORITY,
};

const MEMORY_PRESSURE_TAINT: &str = "node.kubernetes.io/memory-pressure";

/// The node's `MemoryPressure`, `DiskPressure` and `PIDPressure` conditions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NodePressure {
    pub(crate) memory: bool,
    pub(crate) disk: bool,
    pub(crate) pids: bool,
}

impl NodePressure {
    pub(crate) const NONE: Self = Self { memory: false, disk: false, pids: false };
    pub(crate) const MEMORY_ONLY: Self = Self { memory: true, ..Self::NONE };

    /// Returns the types of the conditions that are true.
    fn condition_types(self) -> Vec<&'static str> {
        let mut types = Vec::new();
        if self.memory {
            types.push("MemoryPressure");
        }
        if self.disk {
            types.push("DiskPressure");
        }
        if self.pids {
            types.push("PIDPressure");
        }
        types
    }
}

/// Returns whether a pod is critical: a static pod, a mirror pod, or one with system-critical priority.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    let priority = pod.spec.as_ref().and_then(|spec| spec.priority);
    is_static(pod) || is_mirror(pod) || priority.is_some_and(|priority| priority >= SYSTEM_CRITICAL_PRIORITY)
}

/// Returns the rejection message if node pressure prevents admitting a pod. Under memory pressure alone, only
/// BestEffort pods without a matching toleration are rejected.
pub(crate) fn rejection_message(pod: &Pod, pressure: NodePressure) -> Option<String> {
    if pressure == NodePressure::NONE || is_critical(pod) {
        return None;
    }

    let mut tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    if pressure == NodePressure::MEMORY_ONLY
        && (qos_class(pod) != QosClass::BestEffort || tolerations.any(tolerates_memory_pressure))
    {
        return None;
    }
    Some(format!("The node had condition: [{}]. ", pressure.condition_types().join(" ")))
}

fn tolerates_memory_pressure(toleration: &Toleration) -> bool {
    let key = toleration.key.as_deref().unwrap_or_default();
    let exists = toleration.operator.as_deref() == Some("Exists");
    let value = toleration.value.as_deref().unwrap_or_default();
    let effect = toleration.effect.as_deref().unwrap_or_default();
    matches!(effect, "" | "NoSchedule")
        && (key == MEMORY_PRESSURE_TAINT || key.is_empty())
        && (exists || value.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn memory_pressure_rejects_only_best_effort_pods() {
        let check = |spec: Value, pressures: NodePressure, expected: Option<&str>| {
            let mut spec = spec;
            let resources = spec["resources"].take();
            spec["containers"] = json!([{"name": "c", "resources": resources}]);
            let spec = from_value(spec.clone()).expect("a specification");
            let found = rejection_message(&Pod { spec: Some(spec), ..Pod::default() }, pressures);
            assert_eq!(found.as_deref(), expected, "{pressures:?}");
        };
        let memory = NodePressure::MEMORY_ONLY;
        let both = NodePressure { disk: true, ..memory };
        let tolerations = json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]);
        let burstable = json!({"resources": {"requests": {"memory": "1Mi"}}});
        check(json!({}), NodePressure::NONE, None);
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
