//! Compares objects semantically, as upstream does after decoding them into Go types: zero values are
//! normalized, quantities and times are canonical, and defaults are applied. Objects stored by an earlier
//! release therefore compare as if this release had stored them.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::Kind;

/// Returns the errors of `compare`, except those about differences that disappear after normalization.
///
/// The objects are first compared as they are. That is enough for a valid update, because equal JSON stays
/// equal after normalization. The errors keep the values that the client sent.
pub(super) fn semantic_errors(
    kind: &Kind,
    new: &Value,
    old: &Value,
    compare: impl Fn(&Value, &Value) -> Vec<FieldError>,
) -> Vec<FieldError> {
    let mut errors = compare(new, old);
    if !errors.is_empty() {
        let normalized_errors = compare(&normalize(kind, new), &normalize(kind, old));
        errors.retain(|error| {
            normalized_errors.iter().any(|other| (other.kind, &other.path) == (error.kind, &error.path))
        });
    }
    errors
}

/// Returns the object as upstream would decode it: normalized and defaulted.
pub(super) fn normalize(kind: &Kind, object: &Value) -> Value {
    let mut object = object.clone();
    kind.schema.normalize_for_comparison(&mut object);
    kind.rules.default(&mut object);
    object
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds::Kinds;

    use super::*;

    #[track_caller]
    fn check(group: &str, plural: &str, (a, b): (Value, Value), same: bool) {
        let kind = Kinds::builtin().find(group, "v1", plural).unwrap();
        let wrap = |spec: &Value| normalize(kind, &json!({"spec": spec}));
        assert_eq!(wrap(&a) == wrap(&b), same, "{a} {b}");
    }

    #[test]
    fn normalization_equates_empty_values_and_equal_quantities() {
        for (a, b) in [
            (json!({}), Value::Null),
            (json!({}), json!({"devices": {}})),
            (json!({}), json!({"devices": {"requests": [], "constraints": null}})),
            (
                json!({"devices": {"requests": [{"name": "a"}]}}),
                json!({"devices": {"requests": [{"name": "a", "firstAvailable": []}]}}),
            ),
        ] {
            check("resource.k8s.io", "resourceclaims", (a, b), true);
        }
        for (a, b) in [
            (json!({"devices": {"requests": [{"name": "a"}]}}), json!({"devices": {"requests": []}})),
            (
                json!({"devices": {"requests": [{"name": "a", "exactly": {}}]}}),
                json!({"devices": {"requests": [{"name": "a"}]}}),
            ),
        ] {
            check("resource.k8s.io", "resourceclaims", (a, b), false);
        }
        for (a, b, same) in [
            (json!({"nodeSelector": {}}), json!({}), true),
            (json!({"nodeSelector": {"a": ""}}), json!({}), false),
            (json!({"containers": [{"name": "", "resources": {}}]}), json!({"containers": [{}]}), true),
            (json!({"volumes": [{"name": "a", "emptyDir": {}}]}), json!({"volumes": [{"name": "a"}]}), true),
            (json!({"volumes": [{"csi": {}}]}), json!({"volumes": [{}]}), false),
            (json!({"tolerations": "x"}), json!({}), true),
            (
                json!({"overhead": {"cpu": "1000m", "memory": "1Gi"}}),
                json!({"overhead": {"cpu": "1", "memory": "1073741824"}}),
                true,
            ),
            (json!({"overhead": {"cpu": "1"}}), json!({"overhead": {"cpu": "2"}}), false),
            (json!({"runtimeClassName": ""}), json!({}), false),
        ] {
            check("", "pods", (a, b), same);
        }
    }

    #[test]
    fn immutability_check_ignores_semantically_equal_values() {
        let kind = Kinds::builtin().find("resource.k8s.io", "v1", "resourceclaims").unwrap();
        let claim = |spec: Value| json!({"metadata": {"name": "a", "resourceVersion": "1"}, "spec": spec});
        let check = |new: Value| {
            let errors = kind.validate_update(&claim(new), &claim(json!({})));
            errors.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        assert_eq!(check(json!({"devices": {"requests": []}})), Vec::<String>::new());
        assert_eq!(
            check(json!({"devices": {"constraints": [{}], "requests": []}})),
            [
                "spec.devices.constraints[0].matchAttribute: Required value",
                "spec: Invalid value: {\"devices\":{\"constraints\":[{}],\"requests\":[]}}: field is immutable"
            ]
        );
    }

    #[test]
    fn generation_increments_only_on_semantic_change() {
        let kind = Kinds::builtin().find("apps", "v1", "deployments").unwrap();
        let deployment = |spec: Value| json!({"metadata": {"generation": 4}, "spec": spec});
        for (spec, generation) in [
            (json!({"selector": {"matchExpressions": []}, "paused": false}), 4),
            (json!({"paused": true}), 5),
        ] {
            let mut new = deployment(spec);
            kind.prepare_update(&mut new, &deployment(json!({"selector": {}})));
            assert_eq!(new["metadata"]["generation"], generation);
        }
    }
}
