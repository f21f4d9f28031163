//! Merges a new pod's `matchLabelKeys` and `mismatchLabelKeys` into the label selectors of its terms, using
//! the pod's own label values, so that components that count pods need to read only selectors.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::pod::items;

/// Each label key field, with the selector operator that it becomes.
const LABEL_KEY_FIELDS: [(&str, &str); 2] = [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")];

/// Merges the label keys of every pod affinity term and topology spread constraint into its selector.
pub(super) fn merge_into_selectors(pod: &mut Value) {
    // Most pods have no terms, and need no copy of their labels.
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    if spec.get("affinity").is_none() && spec.get("topologySpreadConstraints").is_none() {
        return;
    }

    let labels = pod.at("/metadata/labels").cloned().unwrap_or_default();
    let Some(spec) = pod.get_mut("spec") else { return };
    for kind in ["/affinity/podAffinity", "/affinity/podAntiAffinity"] {
        let Some(affinity) = spec.pointer_mut(kind) else { continue };
        for term in items(affinity, "requiredDuringSchedulingIgnoredDuringExecution") {
            merge_into_term(term, &labels);
        }
        for weighted in items(affinity, "preferredDuringSchedulingIgnoredDuringExecution") {
            if let Some(term) = weighted.get_mut("podAffinityTerm") {
                merge_into_term(term, &labels);
            }
        }
    }
    for constraint in items(spec, "topologySpreadConstraints") {
        merge_into_term(constraint, &labels);
    }
}

/// Merges one term's label keys. A term without a selector matches nothing and is left unchanged; keys that
/// the pod lacks are skipped.
fn merge_into_term(term: &mut Value, labels: &Value) {
    let mut requirements = Vec::new();
    for (field, operator) in LABEL_KEY_FIELDS {
        let Some(Value::Array(keys)) = term.get(field) else { continue };
        for key in keys.iter().filter_map(Value::as_str) {
            if let Some(value) = labels.get(key) {
                requirements.push(json!({"key": key, "operator": operator, "values": [value]}));
            }
        }
    }

    let Some(Value::Object(selector)) = term.get_mut("labelSelector") else { return };
    if requirements.is_empty() {
        return;
    }
    let expressions = selector.entry("matchExpressions").or_insert_with(|| json!([]));
    if let Some(expressions) = expressions.as_array_mut() {
        expressions.extend(requirements);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

    /// Asserts the merged selector of `term` on a pod with the labels `a=1` and `b=`, in every position where
    /// a term can occur.
    #[track_caller]
    fn check(term: Value, selector: Value) {
        let affinity = json!({REQUIRED: [term], PREFERRED: [{"weight": 1, "podAffinityTerm": term}]});
        let mut pod = json!({"metadata": {"labels": {"a": "1", "b": ""}}, "spec": {
            "affinity": {"podAffinity": affinity, "podAntiAffinity": affinity},
            "topologySpreadConstraints": [term],
        }});
        merge_into_selectors(&mut pod);
        let spec = &pod["spec"];
        for kind in ["podAffinity", "podAntiAffinity"] {
            let affinity = &spec["affinity"][kind];
            assert_eq!(affinity[REQUIRED][0]["labelSelector"], selector, "{kind}");
            assert_eq!(affinity[PREFERRED][0]["podAffinityTerm"]["labelSelector"], selector, "{kind}");
        }
        assert_eq!(spec["topologySpreadConstraints"][0]["labelSelector"], selector);
    }

    fn requirement(key: &str, operator: &str, value: &str) -> Value {
        json!({"key": key, "operator": operator, "values": [value]})
    }

    #[test]
    fn match_label_keys_merge_into_selector() {
        let exists = json!({"key": "c", "operator": "Exists"});
        let labels = json!({"matchLabels": {"c": "3"}});
        check(json!({"matchLabelKeys": ["a"]}), Value::Null);
        check(json!({"labelSelector": labels}), labels.clone());
        check(json!({"labelSelector": {}, "matchLabelKeys": ["none"]}), json!({}));
        check(
            json!({"labelSelector": labels, "matchLabelKeys": ["a", "none", "b"]}),
            json!({"matchLabels": {"c": "3"}, "matchExpressions": [requirement("a", "In", "1"), requirement("b", "In", "")]}),
        );
        check(
            json!({"labelSelector": {"matchExpressions": [exists]}, "mismatchLabelKeys": ["a"], "matchLabelKeys": ["b"]}),
            json!({"matchExpressions": [exists, requirement("b", "In", ""), requirement("a", "NotIn", "1")]}),
        );
    }
}
