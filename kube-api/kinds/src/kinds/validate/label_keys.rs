//! Validates `matchLabelKeys` and `mismatchLabelKeys` in pod affinity terms and topology spread constraints.
//! In a new pod the server has already merged them into the selectors, so a key that the user put in both
//! places appears twice in the selector.

use std::collections::{BTreeSet, HashMap};

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, each, entries, items, names, strings, text};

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

    let mismatch_keys: BTreeSet<_> = strings(term, "mismatchLabelKeys").collect();
    for (index, key) in strings(term, "matchLabelKeys").enumerate() {
        if mismatch_keys.contains(key) {
            let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
            errors.invalid(&path.child("matchLabelKeys").index(index), key, detail);
        }
    }
}

fn validate_key_list(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>, field: &str) {
    let path = path.child(field);
    if term.field("labelSelector").is_none() && strings(term, field).next().is_some() {
        errors.add(FieldError::forbidden(path, "must not be specified when labelSelector is not set"));
        return;
    }
    for (index, key) in strings(term, field).enumerate() {
        errors.add_invalid(&path.index(index), key, names::label_key(key));
    }
}

/// Rejects keys that are in both `matchLabelKeys` and the selector. As upstream, the error's path omits the
/// field name.
fn validate_not_in_selector(errors: &mut ErrorList, term: &Value, path: &FieldPath<'_>) {
    let Some(selector) = term.field("labelSelector") else { return };
    let index_by_key: HashMap<_, _> =
        strings(term, "matchLabelKeys").enumerate().map(|(index, key)| (key, index)).collect();
    if index_by_key.is_empty() {
        return;
    }

    // One occurrence of a key may be the expression that the server merged in, so only a repetition is an error.
    let mut seen: BTreeSet<&str> = entries(selector, "matchLabels").map(|(key, _)| key.as_str()).collect();
    for expression in items(selector, "matchExpressions") {
        let key = text(expression, "key");
        let is_repeated = !seen.insert(key);
        if is_repeated && let Some(index) = index_by_key.get(key) {
            let detail = "exists in both matchLabelKeys and labelSelector";
            errors.add(FieldError::invalid(format!("{path}[{index}]"), key, detail));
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
