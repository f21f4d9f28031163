//! Which pods are admitted under node pressure, and which are never evicted.

use k8s_openapi::api::core::v1::{Pod, Toleration};

use super::{
    mirror::{is_mirror, is_static},
    resources::{Qos, qos_class},
};

/// From this priority on pods belong to the system.
const CRITICAL: i32 = 2_000_000_000;
/// The conditions of a node that is short of something.
const CONDITIONS: [&str; 3] = ["MemoryPressure", "DiskPressure", "PIDPressure"];

/// Whether the node cannot do without a pod.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    let priority = pod.spec.as_ref().and_then(|spec| spec.priority);
    is_static(pod) || is_mirror(pod) || priority.is_some_and(|priority| priority >= CRITICAL)
}

/// Why a node that is short of memory, disk or processes does not take a pod, if so. Short of memory alone, it takes those that ask for some.
pub(crate) fn refusal(pod: &Pod, pressures: [bool; 3]) -> Option<String> {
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
    if only_memory && (qos_class(pod) != Qos::BestEffort || tolerations.any(tolerates)) {
        return None;
    }
    let names: Vec<&str> =
        CONDITIONS.into_iter().zip(pressures).filter(|(_, on)| *on).map(|(name, _)| name).collect();
    Some(format!("The node had condition: [{}]. ", names.join(" ")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_node_short_of_memory_takes_pods_that_ask_for_some() {
        let check = |spec: Value, pressures: [bool; 3], expected: Option<&str>| {
            let mut spec = spec;
            let resources = spec["resources"].take();
            spec["containers"] = json!([{"name": "c", "resources": resources}]);
            let spec = from_value(spec.clone()).expect("a specification");
            let found = refusal(&Pod { spec: Some(spec), ..Pod::default() }, pressures);
            assert_eq!(found.as_deref(), expected, "{pressures:?}");
        };
        let (memory, both) = ([true, false, false], [true, true, false]);
        let tolerations = json!([{"key": "node.kubernetes.io/memory-pressure", "operator": "Exists"}]);
        let asking = json!({"resources": {"requests": {"memory": "1Mi"}}});
        check(json!({}), [false; 3], None);
        check(json!({}), memory, Some("The node had condition: [MemoryPressure]. "));
        check(asking.clone(), memory, None);
        check(json!({"tolerations": tolerations}), memory, None);
        check(asking, both, Some("The node had condition: [MemoryPressure DiskPressure]. "));
        check(
            json!({"tolerations": tolerations}),
            both,
            Some("The node had condition: [MemoryPressure DiskPressure]. "),
        );
        check(json!({"priority": CRITICAL}), both, None);
    }
}
