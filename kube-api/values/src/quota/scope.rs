//! Which objects a quota with scopes is about.

use serde_json::Value;

/// Whether an object matches all scopes of the quota with this `spec`. A scope that does not apply to the object's kind
/// does not match.
#[doc(alias = "matches_scopes")]
pub fn is_about(spec: &Value, group: &str, plural: &str, object: &Value) -> bool {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let plain = list(&spec["scopes"]).into_iter().map(|scope| serde_json::json!({"scopeName": scope}));
    let mut scopes = plain.chain(list(&spec["scopeSelector"]["matchExpressions"]));
    scopes.all(|scope| match (group, plural) {
        ("", "pods") => fits_pod(&scope, object),
        ("", "persistentvolumeclaims") => {
            scope["scopeName"] == "VolumeAttributesClass" && selects(&scope, &classes(object))
        }
        _ => false,
    })
}

fn fits_pod(scope: &Value, pod: &Value) -> bool {
    let spec = &pod["spec"];
    let ends = || spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0);
    match scope["scopeName"].as_str().unwrap_or_default() {
        "Terminating" => ends(),
        "NotTerminating" => !ends(),
        "BestEffort" => is_best_effort(pod),
        "NotBestEffort" => !is_best_effort(pod),
        "PriorityClass" => selects(scope, &names([&spec["priorityClassName"]])),
        "CrossNamespacePodAffinity" => looks_elsewhere(&spec["affinity"]),
        _ => false,
    }
}

fn names<const N: usize>(values: [&Value; N]) -> Vec<&str> {
    values.into_iter().filter_map(Value::as_str).filter(|name| !name.is_empty()).collect()
}

/// The attributes that a claim's volume has or shall have.
fn classes(claim: &Value) -> Vec<&str> {
    let status = &claim["status"];
    names([
        &claim["spec"]["volumeAttributesClassName"],
        &status["currentVolumeAttributesClassName"],
        &status["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
    ])
}

/// Whether a requirement is met by one of the names that an object has.
fn selects(scope: &Value, names: &[&str]) -> bool {
    let is_listed = |name: &&str| scope["values"].as_array().is_some_and(|all| all.iter().any(|v| v == name));
    match scope["operator"].as_str().unwrap_or("Exists") {
        "In" => names.iter().any(is_listed),
        "NotIn" => names.is_empty() || names.iter().any(|name| !is_listed(name)),
        "DoesNotExist" => names.is_empty(),
        _ => !names.is_empty(),
    }
}

/// Whether no container asks for processor or memory. Who has stored the pod has said so already.
fn is_best_effort(pod: &Value) -> bool {
    if let Some(class) = pod["status"]["qosClass"].as_str().filter(|class| !class.is_empty()) {
        return class == "BestEffort";
    }
    let asks = |field: &str| {
        let amounts = crate::totals::of_pod(&pod["spec"], field);
        ["cpu", "memory"].iter().any(|name| amounts.get(*name).is_some_and(|amount| amount.nanos() != 0))
    };
    !asks("requests") && !asks("limits")
}

/// Whether a term about other pods names other namespaces.
fn looks_elsewhere(affinity: &Value) -> bool {
    let elsewhere = |term: &Value| {
        let named = term["namespaces"].as_array().is_some_and(|names| !names.is_empty());
        named || !term["namespaceSelector"].is_null()
    };
    ["podAffinity", "podAntiAffinity"].iter().any(|kind| {
        let list = |field: &str| affinity[kind][field].as_array().into_iter().flatten();
        list("requiredDuringSchedulingIgnoredDuringExecution").any(elsewhere)
            || list("preferredDuringSchedulingIgnoredDuringExecution")
                .any(|weighted| elsewhere(&weighted["podAffinityTerm"]))
    })
}
