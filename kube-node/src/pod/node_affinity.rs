//! Checks a pod's node selector and required node affinity at admission, as the upstream kubelet does.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, PodSpec};

/// Returns whether the pod's node selector or required affinity depends on the node's labels.
pub(crate) fn depends_on_node_labels(spec: &PodSpec) -> bool {
    if spec.node_selector.as_ref().is_some_and(|selector| !selector.is_empty()) {
        return true;
    }

    let terms = required_terms(spec).unwrap_or_default();
    terms
        .iter()
        .any(|term| term.match_expressions.as_ref().is_some_and(|expressions| !expressions.is_empty()))
}

/// Returns whether a node with this name and these labels satisfies the pod's node selector and required affinity.
pub(crate) fn matches_node(spec: &PodSpec, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let mut selector = spec.node_selector.iter().flatten();
    selector.all(|(key, value)| labels.get(key) == Some(value))
        && required_terms(spec).is_none_or(|all| all.iter().any(|term| matches_term(term, name, labels)))
}

fn required_terms(spec: &PodSpec) -> Option<&[NodeSelectorTerm]> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    Some(&required.node_selector_terms)
}

/// Returns whether all requirements of a term hold. An empty term matches nothing.
pub(crate) fn matches_term(term: &NodeSelectorTerm, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    (!expressions.is_empty() || !fields.is_empty())
        && expressions.iter().all(|r| matches_requirement(r, labels.get(&r.key).map(String::as_str)))
        && fields.iter().all(|r| r.key == "metadata.name" && matches_requirement(r, Some(name)))
}

fn matches_requirement(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    kube_api_values::selector::meets(&requirement.operator, values, value)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn is_admitted(spec: Value) -> bool {
        let mut spec = spec;
        spec["containers"] = json!([]);
        let spec = serde_json::from_value(spec).expect("a specification");
        let labels = [("disk", "ssd"), ("cpus", "8")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        matches_node(&spec, "n1", &labels.into())
    }

    fn affinity(terms: Value) -> Value {
        let required =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        json!({"affinity": {"nodeAffinity": required}})
    }

    #[test]
    fn node_selector_requires_all_labels() {
        let cases = [
            (json!({}), true),
            (json!({"nodeSelector": {"disk": "ssd"}}), true),
            (json!({"nodeSelector": {"disk": "ssd", "cpus": "9"}}), false),
            (json!({"nodeSelector": {"zone": "a"}}), false),
        ];
        for (spec, expected) in cases {
            assert_eq!(is_admitted(spec.clone()), expected, "{spec}");
        }
    }

    #[test]
    fn node_affinity_requires_all_expressions_of_one_term() {
        let cases = [
            (json!({"key": "disk", "operator": "In", "values": ["hdd", "ssd"]}), true),
            (json!({"key": "disk", "operator": "In", "values": ["hdd"]}), false),
            (json!({"key": "disk", "operator": "NotIn", "values": ["ssd"]}), false),
            (json!({"key": "zone", "operator": "NotIn", "values": ["a"]}), true),
            (json!({"key": "disk", "operator": "Exists"}), true),
            (json!({"key": "zone", "operator": "DoesNotExist"}), true),
            (json!({"key": "disk", "operator": "DoesNotExist"}), false),
            (json!({"key": "cpus", "operator": "Gt", "values": ["4"]}), true),
            (json!({"key": "cpus", "operator": "Lt", "values": ["8"]}), false),
            (json!({"key": "disk", "operator": "Gt", "values": ["4"]}), false),
        ];
        for (requirement, expected) in cases {
            let found = is_admitted(affinity(json!([{"matchExpressions": [requirement]}])));
            assert_eq!(found, expected, "{requirement}");
        }
        let yes = json!({"key": "disk", "operator": "Exists"});
        let no = json!({"key": "zone", "operator": "Exists"});
        assert!(!is_admitted(affinity(json!([{"matchExpressions": [yes, no]}]))));
        assert!(is_admitted(affinity(json!([{"matchExpressions": [no]}, {"matchExpressions": [yes]}]))));
        assert!(!is_admitted(affinity(json!([{}]))), "an empty term");
    }

    #[test]
    fn node_affinity_matches_node_name_field() {
        let name = |name: &str| {
            affinity(json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}]))
        };
        assert!(is_admitted(name("n1")));
        assert!(!is_admitted(name("n2")));
    }
}
