//! Validation ratcheting: an update may keep invalid values that it does not change.
//!
//! Validation gets stricter over time, while stored objects stay as they are. Without ratcheting, an update
//! would be rejected for a field that it does not touch. Even removing a finalizer would fail, so the object
//! could never be deleted. Therefore only errors in excess of the old object's count. Two errors match if
//! they have the same type, field and value, regardless of list indices.

use std::collections::HashMap;

use kube_api_schema::Level;
use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use crate::kinds::Kind;

impl Kind {
    /// Returns the validation errors of `new`, minus those that `old` already had.
    pub(in crate::kinds) fn validate_with_ratcheting(
        &self,
        new: &Value,
        old: &Value,
        warn: &dyn Fn(String),
    ) -> Vec<FieldError> {
        if let Some(errors) = self.rules.validate_ratcheting(new, old, warn) {
            return errors;
        }
        if self.rules.validate(new).is_empty() {
            return Vec::new();
        }

        // Default both objects first: the stored object may lack newer defaults.
        let mut new = new.clone();
        let mut old = old.clone();
        self.default(&mut new);
        self.default(&mut old);

        let mut errors = subtract_existing_errors(
            ValidatedObject { object: &new, errors: self.rules.validate(&new) },
            ValidatedObject { object: &old, errors: self.rules.validate(&old) },
        );
        if self.level() >= Level::V1_37 {
            super::security::allow_existing_sys_admin(&mut errors, &old);
        }
        errors
    }
}

/// An object with its validation errors, whose field paths refer to it.
pub(in crate::kinds) struct ValidatedObject<'v> {
    pub(in crate::kinds) object: &'v Value,
    pub(in crate::kinds) errors: Vec<FieldError>,
}

/// Returns the new object's errors, without those that the old object had too.
pub(in crate::kinds) fn subtract_existing_errors(
    new: ValidatedObject<'_>,
    old: ValidatedObject<'_>,
) -> Vec<FieldError> {
    let mut old_by_key: HashMap<_, Vec<FieldError>> = HashMap::new();
    for error in old.errors {
        old_by_key.entry(error_key(&error)).or_default().push(error);
    }

    let mut remaining = Vec::new();
    for error in new.errors {
        if let Some(candidates) = old_by_key.get_mut(&error_key(&error))
            && let Some(index) =
                candidates.iter().position(|known| is_value_unchanged(new.object, &error, old.object, known))
        {
            // Each old error excuses only one new error, so that an update cannot add copies of an invalid item.
            candidates.swap_remove(index);
        } else {
            remaining.push(error);
        }
    }
    remaining
}

/// Returns a key that identifies an error regardless of list indices.
fn error_key(error: &FieldError) -> (FieldErrorKind, String) {
    let names: Vec<_> = path_segments(&error.path).filter(|step| !is_index(step)).collect();
    (error.kind, format!("{names:?} {:?} {}", error.value, error.detail))
}

/// Whether the field of two validation errors has the same value in both objects. Errors that omit the
/// field's value match for ratcheting only in that case.
fn is_value_unchanged(new: &Value, new_error: &FieldError, old: &Value, old_error: &FieldError) -> bool {
    new_error.value.is_some() || value_at(new, &new_error.path) == value_at(old, &old_error.path)
}

fn is_index(step: &str) -> bool {
    step.bytes().all(|b| b.is_ascii_digit())
}

/// Splits a path such as `spec.list[0].map[a.b/c]` into field names, indices and map keys.
fn path_segments(path: &str) -> impl Iterator<Item = &str> {
    let mut rest = path;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches('.');
        let (step, after) = match rest.strip_prefix('[') {
            Some(key) => key.split_once(']').unwrap_or((key, "")),
            None => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        };
        rest = after;
        if step.is_empty() { None } else { Some(step) }
    })
}

fn value_at<'v>(object: &'v Value, path: &str) -> Option<&'v Value> {
    path_segments(path).try_fold(object, |value, step| match value {
        Value::Array(list) => list.get(step.parse::<usize>().ok()?),
        value => value.get(step),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::Kinds;

    /// A pod that was stored before its sysctls and volumes were validated, and is invalid today.
    fn invalid_stored_pod() -> Value {
        let container = json!({"name": "a", "image": "i", "imagePullPolicy": "Always", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let sysctls = json!([{"name": "net.core.somaxconn", "value": "1"}]);
        let spec = json!({
            "hostNetwork": true, "securityContext": {"sysctls": sysctls}, "containers": [container],
            "volumes": [{"name": "v", "hostPath": {"path": "/a", "type": "Odd"}}],
        });
        json!({"metadata": {"name": "p", "namespace": "n", "resourceVersion": "1", "finalizers": ["a/b"]}, "spec": spec})
    }

    #[test]
    fn update_may_forbid_escalation_beside_existing_sys_admin_from_1_37() {
        let template = |capability: &str, escalation: Value| {
            let mut context = json!({"capabilities": {"add": [capability]}});
            if !escalation.is_null() {
                context["allowPrivilegeEscalation"] = escalation;
            }
            let spec = json!({"containers": [{"name": "a", "image": "i", "securityContext": context}]});
            json!({"metadata": {"name": "a", "namespace": "n"}, "template": {"spec": spec}})
        };
        for (level, old, is_valid) in [
            (Level::V1_37, template("CAP_SYS_ADMIN", Value::Null), true),
            (Level::V1_36, template("CAP_SYS_ADMIN", Value::Null), false),
            (Level::V1_37, template("CAP_SYS_ADMIN", true.into()), false),
            (Level::V1_37, template("CHOWN", false.into()), false),
        ] {
            let kind = Kinds::at(level).find("", "v1", "podtemplates").unwrap();
            let errors =
                kind.validate_with_ratcheting(&template("CAP_SYS_ADMIN", false.into()), &old, &|_| {});
            assert_eq!(errors.is_empty(), is_valid, "{level} {old}: {errors:?}");
        }
    }

    #[track_caller]
    fn check(edit: impl Fn(&mut Value), errors: &[&str]) {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        assert!(kind.validate(&invalid_stored_pod()).len() > 1, "the object is one that is refused today");
        let mut new = invalid_stored_pod();
        edit(&mut new);
        kind.default(&mut new);
        kind.prepare_update(&mut new, &invalid_stored_pod());
        let found: Vec<_> =
            kind.validate_update(&new, &invalid_stored_pod()).iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), errors.len(), "{found:?}");
        for (found, expected) in found.iter().zip(errors) {
            assert!(found.starts_with(expected), "{found}");
        }
    }

    #[test]
    fn ratcheting_allows_updates_of_invalid_stored_object() {
        check(|_| (), &[]);
        check(|pod| _ = pod["metadata"].as_object_mut().unwrap().remove("finalizers"), &[]);
        check(|pod| pod["spec"]["containers"][0]["image"] = "j".into(), &[]);
        check(|pod| pod["metadata"]["labels"] = json!({"a": "b"}), &[]);
    }

    #[test]
    fn unchanged_pod_spec_is_not_validated_again() {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        let pod = invalid_stored_pod();
        assert!(kind.rules.validate_ratcheting(&pod, &pod, &|_| {}).is_some_and(|errors| errors.is_empty()));
    }

    #[test]
    fn ratcheting_validates_changed_fields() {
        check(
            |pod| pod["spec"]["securityContext"]["sysctls"][0]["name"] = "net.core.rmem_max".into(),
            &[
                "spec.securityContext.sysctls[0].name: Invalid value: \"net.core.rmem_max\": may not be specified",
                "spec: Forbidden: pod updates may not change fields",
            ],
        );
        check(
            |pod| pod["spec"]["containers"][0]["image"] = "".into(),
            &["spec.containers[0].image: Required value"],
        );
    }

    #[test]
    fn error_field_paths_resolve_to_object_values() {
        let object = json!({"a": [{"b": {"c.d/e": 1}}], "f": 2});
        assert_eq!(value_at(&object, "a[0].b[c.d/e]"), Some(&json!(1)));
        assert_eq!((value_at(&object, "f"), value_at(&object, "a[1].b")), (Some(&json!(2)), None));
    }
}
