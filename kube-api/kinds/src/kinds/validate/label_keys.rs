//! Validates `matchLabelKeys` and `mismatchLabelKeys` in pod affinity terms and topology spread constraints.
//! In a new pod the server has already merged them into the selectors, so a key that the user put in both
//! places appears twice in the selector.

use std::collections::{BTreeSet, HashMap};

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, each, names, text};

pub(super) fn validate_label_keys(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    for kind in ["podAffinity", "podAntiAffinity"] {
        let Some(affinity) = spec["affinity"].get(kind) else { continue };
        let path = path.child("affinity");
        let path = path.child(kind);
        for (path, term) in each(affinity, &path, "requiredDuringSchedulingIgnoredDuringExecution") {
            validate_term_keys(errors, term, &path);
        }
        for (path, weighted) in each(affinity, &path, "preferredDuringSchedulingIgnoredDuringExecution") {
            if let Some(term) = weighted.field("podAffinityTerm") {
                validate_term_keys(errors, term, &path.child("podAffinityTerm"));
            }
        }
    }
    for (path, constraint) in each(spec, path, "topologySpreadConstraints") {
        validate_term_keys(errors, constraint, &path);
    }
}

fn validate_term_keys(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    validate_key_list(errors, term, path, "matchLabelKeys");
    validate_key_list(errors, term, path, "mismatchLabelKeys");
    validate_not_in_selector(errors, term, path);
    let others: BTreeSet<_> = keys(term, "mismatchLabelKeys").collect();
    for (at, key) in keys(term, "matchLabelKeys").enumerate().filter(|(_, key)| others.contains(key)) {
        let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
        errors.add(FieldError::invalid(format!("{path}.matchLabelKeys[{at}]"), key, detail));
    }
}

fn keys<'v>(term: &'v Value, field: &str) -> impl Iterator<Item = &'v str> {
    term.field(field).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

fn validate_key_list(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>, field: &str) {
    let path = path.child(field);
    if term.field("labelSelector").is_none() && keys(term, field).next().is_some() {
        errors.add(FieldError::forbidden(path, "must not be specified when labelSelector is not set"));
        return;
    }
    for (at, key) in keys(term, field).enumerate() {
        errors.add_invalid(&path.index(at), key, names::label_key(key));
    }
}

/// Rejects keys that are in both `matchLabelKeys` and the selector. As upstream, the error's path omits the
/// field name.
fn validate_not_in_selector(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    let index_by_key: HashMap<_, _> =
        keys(term, "matchLabelKeys").enumerate().map(|(at, key)| (key, at)).collect();
    let Some(selector) = term.field("labelSelector").filter(|_| !index_by_key.is_empty()) else { return };
    let labels = selector.field("matchLabels").and_then(Value::as_object).into_iter().flatten();
    let mut selector_keys: BTreeSet<&str> = labels.map(|(key, _)| key.as_str()).collect();
    for (_, expression) in each(selector, path, "matchExpressions") {
        let key = text(expression, "key");
        if let (Some(at), false) = (index_by_key.get(key), selector_keys.insert(key)) {
            let detail = "exists in both matchLabelKeys and labelSelector";
            errors.add(FieldError::invalid(format!("{path}[{at}]"), key, detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::validate::SPEC;

    const TERM: &str = "spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0]";
    const WEIGHTED: &str =
        "spec.affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm";

    /// Asserts the errors for `term`, given without their path prefix, in every position where a term can occur.
    #[track_caller]
    fn check(term: Value, wrong: &[&str]) {
        let spec = json!({
            "affinity": {
                "podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]},
                "podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": term}]},
            },
            "topologySpreadConstraints": [term],
        });
        let mut errors = ErrorList::default();
        validate_label_keys(&mut errors, &spec, SPEC);
        let found: Vec<_> = errors.0.iter().map(ToString::to_string).collect();
        let expected: Vec<_> = [TERM, WEIGHTED, "spec.topologySpreadConstraints[0]"]
            .iter()
            .flat_map(|path| wrong.iter().map(move |wrong| format!("{path}{wrong}")))
            .collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn match_label_keys_errors_match_upstream() {
        let merged = json!({"key": "a", "operator": "In", "values": ["1"]});
        let selector = json!({"matchExpressions": [merged]});
        check(json!({"labelSelector": selector, "matchLabelKeys": ["a"]}), &[]);
        check(json!({"labelSelector": {"matchLabels": {"b": "1"}}, "mismatchLabelKeys": ["b"]}), &[]);
        check(
            json!({"matchLabelKeys": ["a"]}),
            &[".matchLabelKeys: Forbidden: must not be specified when labelSelector is not set"],
        );
        for twice in [
            json!({"matchLabels": {"a": "1"}, "matchExpressions": [merged]}),
            json!({"matchExpressions": [{"key": "a", "operator": "Exists"}, merged]}),
        ] {
            check(
                json!({"labelSelector": twice, "matchLabelKeys": ["b", "a"]}),
                &["[1]: Invalid value: \"a\": exists in both matchLabelKeys and labelSelector"],
            );
        }
        check(
            json!({"labelSelector": {}, "matchLabelKeys": ["a"], "mismatchLabelKeys": ["a"]}),
            &[
                ".matchLabelKeys[0]: Invalid value: \"a\": exists in both matchLabelKeys and mismatchLabelKeys",
            ],
        );
        let mut errors = ErrorList::default();
        let term = json!({"labelSelector": {}, "mismatchLabelKeys": ["-"]});
        validate_label_keys(&mut errors, &json!({"topologySpreadConstraints": [term]}), SPEC);
        let path = "spec.topologySpreadConstraints[0].mismatchLabelKeys[0]: Invalid value: \"-\": ";
        assert!(errors.0[0].to_string().starts_with(path), "{}", errors.0[0]);
    }
}
