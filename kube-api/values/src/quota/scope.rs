//! Matches objects against the scopes of a `ResourceQuota`.

use serde_json::Value;

/// Whether an object matches all scopes of the quota with this `spec`. A scope that does not apply to the object's kind
/// does not match.
#[doc(alias = "matches_scopes")]
pub fn is_about(spec: &Value, group: &str, plural: &str, object: &Value) -> bool {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let plain = list(&spec["scopes"]).into_iter().map(|scope| serde_json::json!({"scopeName": scope}));
    let mut scopes = plain.chain(list(&spec["scopeSelector"]["matchExpressions"]));
    scopes.all(|scope| match (group, plural) {
        ("", "pods") => pod_matches_scope(&scope, object),
        ("", "persistentvolumeclaims") => {
            scope["scopeName"] == "VolumeAttributesClass"
                && matches_requirement(&scope, &volume_attributes_classes(object))
        }
        _ => false,
    })
}

fn pod_matches_scope(scope: &Value, pod: &Value) -> bool {
    let spec = &pod["spec"];
    let has_deadline = || spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0);
    match scope["scopeName"].as_str().unwrap_or_default() {
        "Terminating" => has_deadline(),
        "NotTerminating" => !has_deadline(),
        "BestEffort" => is_best_effort(pod),
        "NotBestEffort" => !is_best_effort(pod),
        "PriorityClass" => matches_requirement(scope, &non_empty_names([&spec["priorityClassName"]])),
        "CrossNamespacePodAffinity" => uses_cross_namespace_affinity(&spec["affinity"]),
        _ => false,
    }
}

fn non_empty_names<const N: usize>(values: [&Value; N]) -> Vec<&str> {
    values.into_iter().filter_map(Value::as_str).filter(|name| !name.is_empty()).collect()
}

/// Returns the requested, current and target `VolumeAttributesClass` names of a PVC.
fn volume_attributes_classes(claim: &Value) -> Vec<&str> {
    let status = &claim["status"];
    non_empty_names([
        &claim["spec"]["volumeAttributesClassName"],
        &status["currentVolumeAttributesClassName"],
        &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
    ])
}

/// Whether any of an object's PriorityClass or VolumeAttributesClass names satisfies a scope selector requirement.
fn matches_requirement(scope: &Value, names: &[&str]) -> bool {
    let is_listed = |name: &&str| scope["values"].as_array().is_some_and(|all| all.iter().any(|v| v == name));
    match scope["operator"].as_str().unwrap_or("Exists") {
        "In" => names.iter().any(is_listed),
        "NotIn" => names.is_empty() || names.iter().any(|name| !is_listed(name)),
        "DoesNotExist" => names.is_empty(),
        _ => !names.is_empty(),
    }
}

/// Whether a pod's QoS class is `BestEffort`. Uses `status.qosClass` if set, and otherwise checks for CPU and
/// memory requests and limits.
fn is_best_effort(pod: &Value) -> bool {
    if let Some(class) = pod["status"]["qosClass"].as_str().filter(|class| !class.is_empty()) {
        return class == "BestEffort";
    }
    let has_cpu_or_memory = |field: &str| {
        let amounts = crate::totals::of_pod(&pod["spec"], field);
        ["cpu", "memory"].iter().any(|name| amounts.get(*name).is_some_and(|amount| amount.nanos() != 0))
    };
    !has_cpu_or_memory("requests") && !has_cpu_or_memory("limits")
}

/// Whether a pod affinity or anti-affinity term sets `namespaces` or `namespaceSelector`.
fn uses_cross_namespace_affinity(affinity: &Value) -> bool {
    let is_cross_namespace = |term: &Value| {
        let named = term["namespaces"].as_array().is_some_and(|names| !names.is_empty());
        named || !term["namespaceSelector"].is_null()
    };
    ["podAffinity", "podAntiAffinity"].iter().any(|kind| {
        let list = |field: &str| affinity[kind][field].as_array().into_iter().flatten();
        list("requiredDuringSchedulingIgnoredDuringExecution").any(is_cross_namespace)
            || list("preferredDuringSchedulingIgnoredDuringExecution")
                .any(|weighted| is_cross_namespace(&weighted["podAffinityTerm"]))
    })
}
