//! Warnings about a pod's node selector, affinity and topology spread constraints.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{list, text};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const NULL_SELECTOR_WARNING: &str = "a null labelSelector results in matching no pod";

/// The deprecated node labels, each with its warning.
const DEPRECATED_NODE_LABELS: [(&str, &str); 8] = [
    ("beta.kubernetes.io/arch", "deprecated since v1.14; use \"kubernetes.io/arch\" instead"),
    ("beta.kubernetes.io/os", "deprecated since v1.14; use \"kubernetes.io/os\" instead"),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    (
        "failure-domain.beta.kubernetes.io/zone",
        "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
    ),
    (
        "beta.kubernetes.io/instance-type",
        "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead",
    ),
    ("app.kubernetes.io/created-by", "deprecated since v1.9"),
    (
        "scheduler.alpha.kubernetes.io/preferAvoidPods",
        "deprecated since v1.22; use Taints and Tolerations instead",
    ),
    ("node-role.kubernetes.io/master", "use \"node-role.kubernetes.io/control-plane\" instead"),
];

fn deprecation_message(label: &str) -> Option<&'static str> {
    DEPRECATED_NODE_LABELS.iter().find(|(old, _)| *old == label).map(|(_, message)| *message)
}

/// Warns about deprecated node labels and null label selectors in a pod's scheduling constraints.
pub(super) fn scheduling_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(Value::Object(selector)) = spec.field("nodeSelector") {
        for key in selector.keys() {
            if let Some(message) = deprecation_message(key) {
                warnings.push(format!("{path}.nodeSelector[{key}]: {message}"));
            }
        }
    }

    if let Some(affinity) = spec.field("affinity") {
        node_affinity(&mut warnings, affinity, &format!("{path}.affinity.nodeAffinity"));
        pod_affinity(&mut warnings, affinity, &format!("{path}.affinity"));
    }

    for (at, constraint) in list(spec, "/topologySpreadConstraints").iter().enumerate() {
        let path = format!("{path}.topologySpreadConstraints[{at}]");
        let key = text(constraint, "/topologyKey");
        if let Some(message) = deprecation_message(key) {
            warnings.push(format!("{path}.topologyKey: {key} is {message}"));
        }
        if constraint.field("labelSelector").is_none() {
            warnings.push(format!("{path}.labelSelector: {NULL_SELECTOR_WARNING}"));
        }
    }
    warnings
}

fn node_affinity(warnings: &mut Vec<String>, affinity: &Value, path: &str) {
    let required = list(affinity, &format!("/nodeAffinity/{REQUIRED}/nodeSelectorTerms"));
    for (at, term) in required.iter().enumerate() {
        node_selector_term(warnings, term, &format!("{path}.{REQUIRED}.nodeSelectorTerms[{at}]"));
    }

    let preferred = list(affinity, &format!("/nodeAffinity/{PREFERRED}"));
    for (at, weighted) in preferred.iter().enumerate() {
        node_selector_term(
            warnings,
            &weighted["preference"],
            &format!("{path}.{PREFERRED}[{at}].preference"),
        );
    }
}

fn node_selector_term(warnings: &mut Vec<String>, term: &Value, path: &str) {
    for (at, requirement) in list(term, "/matchExpressions").iter().enumerate() {
        let key = text(requirement, "/key");
        if let Some(message) = deprecation_message(key) {
            warnings.push(format!("{path}.matchExpressions[{at}].key: {key} is {message}"));
        }
    }
}

fn pod_affinity(warnings: &mut Vec<String>, affinity: &Value, path: &str) {
    for kind in ["podAffinity", "podAntiAffinity"] {
        for (at, term) in list(affinity, &format!("/{kind}/{REQUIRED}")).iter().enumerate() {
            if term.field("labelSelector").is_none() {
                warnings
                    .push(format!("{path}.{kind}.{REQUIRED}[{at}].labelSelector: {NULL_SELECTOR_WARNING}"));
            }
        }
        for (at, term) in list(affinity, &format!("/{kind}/{PREFERRED}")).iter().enumerate() {
            if term.at("/podAffinityTerm/labelSelector").is_none() {
                warnings.push(format!(
                    "{path}.{kind}.{PREFERRED}[{at}].podAffinityTerm.labelSelector: {NULL_SELECTOR_WARNING}"
                ));
            }
        }
    }
}
