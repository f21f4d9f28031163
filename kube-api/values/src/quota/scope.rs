//! Matches objects against the scopes of a `ResourceQuota`.

use serde_json::Value;

use crate::json::{items, text};
use crate::totals;

/// An entry of a quota's `scopes` or of its `scopeSelector`.
struct ScopeRequirement<'q> {
    name: &'q str,
    operator: &'q str,
    values: &'q [Value],
}

/// Whether an object matches all scopes of the quota with this `spec`. A scope that does not apply to the object's kind
/// does not match.
#[doc(alias = "matches_scopes")]
pub fn is_about(spec: &Value, group: &str, plural: &str, object: &Value) -> bool {
    let scopes = items(&spec["scopes"]).iter().map(ScopeRequirement::from_name);
    let expressions =
        items(&spec["scopeSelector"]["matchExpressions"]).iter().map(ScopeRequirement::from_expression);

    scopes.chain(expressions).all(|scope| match (group, plural) {
        ("", "pods") => scope.matches_pod(object),
        ("", "persistentvolumeclaims") => scope.matches_pvc(object),
        _ => false,
    })
}

impl<'q> ScopeRequirement<'q> {
    fn from_name(name: &'q Value) -> Self {
        Self { name: text(name), operator: "Exists", values: &[] }
    }

    fn from_expression(expression: &'q Value) -> Self {
        Self {
            name: text(&expression["scopeName"]),
            operator: expression["operator"].as_str().unwrap_or("Exists"),
            values: items(&expression["values"]),
        }
    }

    fn matches_pod(&self, pod: &Value) -> bool {
        let spec = &pod["spec"];
        match self.name {
            "Terminating" => has_deadline(spec),
            "NotTerminating" => !has_deadline(spec),
            "BestEffort" => is_best_effort(pod),
            "NotBestEffort" => !is_best_effort(pod),
            "PriorityClass" => self.matches_classes(&non_empty_names([&spec["priorityClassName"]])),
            "CrossNamespacePodAffinity" => {
                has_cross_namespace_term(&spec["affinity"]["podAffinity"])
                    || has_cross_namespace_term(&spec["affinity"]["podAntiAffinity"])
            }
            _ => false,
        }
    }

    fn matches_pvc(&self, claim: &Value) -> bool {
        self.name == "VolumeAttributesClass" && self.matches_classes(&volume_attributes_classes(claim))
    }

    /// Whether any of an object's PriorityClass or VolumeAttributesClass names satisfies the requirement.
    fn matches_classes(&self, names: &[&str]) -> bool {
        match self.operator {
            "In" => names.iter().any(|name| self.lists(name)),
            "NotIn" => names.is_empty() || names.iter().any(|name| !self.lists(name)),
            "DoesNotExist" => names.is_empty(),
            _ => !names.is_empty(),
        }
    }

    fn lists(&self, name: &str) -> bool {
        self.values.iter().any(|value| value == name)
    }
}

fn has_deadline(spec: &Value) -> bool {
    spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0)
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

/// Whether a pod's QoS class is `BestEffort`. Uses `status.qosClass` if set, and otherwise checks for CPU and
/// memory requests and limits.
fn is_best_effort(pod: &Value) -> bool {
    let class = text(&pod["status"]["qosClass"]);
    if !class.is_empty() {
        return class == "BestEffort";
    }
    !has_cpu_or_memory(&pod["spec"], "requests") && !has_cpu_or_memory(&pod["spec"], "limits")
}

fn has_cpu_or_memory(spec: &Value, field: &str) -> bool {
    let amounts = totals::of_pod(spec, field);
    ["cpu", "memory"].iter().any(|name| amounts.get(*name).is_some_and(|amount| amount.nanos() != 0))
}

/// Whether a `podAffinity` or `podAntiAffinity` has a term that can select pods of other namespaces.
fn has_cross_namespace_term(affinity: &Value) -> bool {
    let required = items(&affinity["requiredDuringSchedulingIgnoredDuringExecution"]);
    let preferred = items(&affinity["preferredDuringSchedulingIgnoredDuringExecution"]);
    required.iter().any(is_cross_namespace)
        || preferred.iter().any(|weighted| is_cross_namespace(&weighted["podAffinityTerm"]))
}

fn is_cross_namespace(term: &Value) -> bool {
    !items(&term["namespaces"]).is_empty() || !term["namespaceSelector"].is_null()
}
