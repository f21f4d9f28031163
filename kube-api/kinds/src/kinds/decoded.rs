//! What is the same once it is read into upstream's types, as which it compares objects: zeros are left out or written, amounts
//! and times in one form, and the defaults filled in. So what an earlier version stored compares as if this one had.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::Kind;

/// The complaints of a comparison of two objects, less those about differences that are none.
///
/// Objects are compared as they are first, which is all that is done for updates without complaints: what is the same as
/// text is the same when decoded. Complaints keep the values that the client wrote.
pub(super) fn complaints(
    kind: &Kind,
    new: &Value,
    old: &Value,
    compare: impl Fn(&Value, &Value) -> Vec<FieldError>,
) -> Vec<FieldError> {
    let mut found = compare(new, old);
    if !found.is_empty() {
        let real = compare(&decoded(kind, new), &decoded(kind, old));
        found.retain(|error| real.iter().any(|other| (other.kind, &other.path) == (error.kind, &error.path)));
    }
    found
}

/// The object as upstream reads it.
pub(super) fn decoded(kind: &Kind, object: &Value) -> Value {
    let mut object = object.clone();
    kind.schema.level(&mut object);
    kind.strategy.default(&mut object);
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
        let wrap = |spec: &Value| decoded(kind, &json!({"spec": spec}));
        assert_eq!(wrap(&a) == wrap(&b), same, "{a} {b}");
    }

    #[test]
    fn nothing_is_the_same_however_it_is_written() {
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
    fn only_real_differences_are_complained_about() {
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
    fn generations_count_real_changes() {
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
