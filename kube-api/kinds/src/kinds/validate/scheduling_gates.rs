//! Validates updates of pods with scheduling gates: until the gates are removed, the node selection may be
//! narrowed.

use kube_api_schema::field::FieldError;
use serde_json::{Map, Value, json};

use super::pod_update::restore_field;
use super::{ErrorList, FieldPath, entries, items};

const TERMS_PATH: FieldPath<'static> = FieldPath::new(
    "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms",
);
const REQUIREMENT_FIELDS: [&str; 2] = ["matchExpressions", "matchFields"];

/// Rejects changes to `nodeSelector` or node affinity that could select more nodes.
pub(super) fn validate_only_narrowed(errors: &mut ErrorList, new_spec: &Value, old_spec: &Value) {
    let selector = &new_spec["nodeSelector"];
    if entries(old_spec, "nodeSelector").any(|(key, value)| selector.get(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.add(FieldError::invalid("spec.nodeSelector", selector.clone(), detail));
    }

    // A node needs to match only one term, so an added term would select more nodes.
    let new_terms = node_selector_terms(new_spec);
    let old_terms = node_selector_terms(old_spec);
    if !old_terms.is_empty() && new_terms.len() != old_terms.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        errors.invalid(&TERMS_PATH, new_terms, detail);
        return;
    }
    for (index, (new_term, old_term)) in new_terms.iter().zip(old_terms).enumerate() {
        if !only_adds_requirements(new_term, old_term) {
            let detail = "only additions are allowed (no mutations or deletions)";
            errors.invalid(&TERMS_PATH.index(index), new_term, detail);
        }
    }
}

fn node_selector_terms(spec: &Value) -> &[Value] {
    let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    items(required, "nodeSelectorTerms")
}

/// Whether a term only adds requirements. An empty term selects no node, so adding any requirement to it
/// would select more nodes.
fn only_adds_requirements(new_term: &Value, old_term: &Value) -> bool {
    if is_empty_term(old_term) {
        return is_empty_term(new_term);
    }
    REQUIREMENT_FIELDS.iter().all(|key| items(new_term, key).starts_with(items(old_term, key)))
}

fn is_empty_term(term: &Value) -> bool {
    REQUIREMENT_FIELDS.iter().all(|key| items(term, key).is_empty())
}

/// Resets the fields that a gated pod may change to their old values. Pod affinity stays immutable, because
/// the server has merged label keys into its selectors.
pub(super) fn mask_mutable_fields(masked: &mut Value, old_value: &Value) {
    restore_field(masked, old_value, "nodeSelector");
    let Value::Object(map) = masked else { return };
    let old = old_value.get("affinity");
    let affinity = map.entry("affinity").or_insert_with(|| json!({}));
    restore_field(affinity, old.unwrap_or(&Value::Null), "nodeAffinity");
    if old.is_none() && affinity.as_object().is_some_and(Map::is_empty) {
        map.remove("affinity");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::validate::pod_update::pod_update;

    /// Returns the errors for updating a gated pod's spec fields from `old` to `new`.
    fn update_errors(old: Value, new: Value) -> Vec<String> {
        let pod = |mut spec: Value| {
            spec["containers"] = json!([{"name": "a", "image": "x"}]);
            spec["schedulingGates"] = json!([{"name": "g"}]);
            json!({"spec": spec})
        };
        pod_update(&pod(new), &pod(old)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn gated_pod_may_change_node_affinity_but_not_pod_affinity() {
        let none = json!({});
        let nodes = json!({"affinity": {"nodeAffinity": {}}});
        let others = json!({"affinity": {"podAffinity": {}}});
        let both = json!({"affinity": {"nodeAffinity": {}, "podAffinity": {}}});
        for (old, new, allowed) in [
            (&none, &nodes, true),
            (&nodes, &none, true),
            (&others, &both, true),
            (&none, &others, false),
            (&nodes, &both, false),
            (&both, &nodes, false),
        ] {
            assert_eq!(update_errors(old.clone(), new.clone()).is_empty(), allowed, "{old} {new}");
        }
    }

    #[test]
    fn gated_pod_node_selector_allows_only_additions() {
        let select = |selector: Value| json!({"nodeSelector": selector});
        let refused = |value: &str| {
            [format!(
                "spec.nodeSelector: Invalid value: {value}: only additions to spec.nodeSelector are allowed (no mutations or deletions)"
            )]
        };
        let one = || select(json!({"a": "1"}));
        assert_eq!(update_errors(json!({}), one()), [""; 0]);
        assert_eq!(update_errors(one(), select(json!({"a": "1", "b": "2"}))), [""; 0]);
        assert_eq!(update_errors(one(), select(json!({"a": "2"}))), refused("{\"a\":\"2\"}"));
        assert_eq!(update_errors(one(), json!({})), refused("null"));
    }

    #[test]
    fn gated_pod_node_selector_terms_allow_only_added_requirements() {
        let a = json!({"key": "a", "operator": "Exists"});
        let b = json!({"key": "b", "operator": "Exists"});
        let one = json!({"matchExpressions": [a]});
        let two = json!({"matchExpressions": [a, b]});
        let other = json!({"matchExpressions": [b]});
        let name = json!({"matchExpressions": [a], "matchFields": [b]});
        let require = |terms: &[&Value]| {
            let required = json!({"nodeSelectorTerms": terms});
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
        };
        let count = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        let more = "only additions are allowed (no mutations or deletions)";
        for (old, new, reason) in [
            (vec![], vec![&one, &two], ""),
            (vec![&one], vec![&two], ""),
            (vec![&one], vec![&name], ""),
            (vec![&one], vec![&other], more),
            (vec![&two], vec![&one], more),
            (vec![&json!({})], vec![&one], more),
            (vec![&one], vec![&one, &two], count),
            (vec![&one], vec![], count),
        ] {
            let errors = update_errors(require(&old), require(&new));
            let expected = errors
                .first()
                .map_or(reason.is_empty(), |error| error.ends_with(reason) && !reason.is_empty());
            assert!(expected && errors.len() < 2, "{old:?} {new:?}: {errors:?}");
        }
    }
}
