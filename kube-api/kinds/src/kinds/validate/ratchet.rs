//! What an update may leave as it is.
//!
//! Checks become stricter, and what was stored before stays. An update of such an object would be refused for a field that it
//! does not touch, and not even a finalizer could be removed, so that the object could never be deleted. So only those
//! complaints count that there are more of than before: of the same kind, about the same value in the same field, wherever
//! in its list the element stands.

use std::collections::HashMap;

use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use crate::kinds::Kind;

impl Kind {
    /// What is wrong with `new` as it stands, less what was wrong with `old` already.
    pub(in crate::kinds) fn new_complaints(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        if let Some(errors) = self.strategy.validate_ratcheting(new, old) {
            return errors;
        }
        if self.strategy.validate(new).is_empty() {
            return Vec::new();
        }
        // Both as if they had come today: what was stored may lack defaults.
        let today = |object: &Value| {
            let mut object = object.clone();
            self.default(&mut object);
            let complaints = self.strategy.validate(&object);
            (object, complaints)
        };
        let ((new, found), (old, known)) = (today(new), today(old));
        beyond((&new, found), (&old, known))
    }
}

/// The complaints about a new object, less those about the old one.
pub(super) fn beyond(
    (new, mut found): (&Value, Vec<FieldError>),
    (old, known): (&Value, Vec<FieldError>),
) -> Vec<FieldError> {
    let mut before: HashMap<_, Vec<FieldError>> = HashMap::new();
    known.into_iter().for_each(|error| before.entry(complaint(&error)).or_default().push(error));
    found.retain(|error| {
        let Some(alike) = before.get_mut(&complaint(error)) else { return true };
        let known = alike.iter().position(|known| unchanged(new, error, old, known));
        known.map(|at| alike.swap_remove(at)).is_none()
    });
    found
}

/// What an error says, wherever in its lists the element stands.
fn complaint(error: &FieldError) -> (FieldErrorKind, String) {
    let names: Vec<_> = steps(&error.path).filter(|step| !is_index(step)).collect();
    (error.kind, format!("{names:?} {:?} {}", error.value, error.detail))
}

/// Complaints that do not show the value are the same only if it is.
fn unchanged(new: &Value, now: &FieldError, old: &Value, before: &FieldError) -> bool {
    now.value.is_some() || at(new, &now.path) == at(old, &before.path)
}

fn is_index(step: &str) -> bool {
    step.bytes().all(|b| b.is_ascii_digit())
}

/// The parts of `spec.list[0].map[a.b/c]`: names, places and keys.
fn steps(path: &str) -> impl Iterator<Item = &str> {
    let mut rest = path;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches('.');
        let (step, after) = match rest.strip_prefix('[') {
            Some(key) => key.split_once(']').unwrap_or((key, "")),
            None => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        };
        rest = after;
        Some(step).filter(|step| !step.is_empty())
    })
}

fn at<'v>(object: &'v Value, path: &str) -> Option<&'v Value> {
    steps(path).try_fold(object, |value, step| match value {
        Value::Array(list) => list.get(step.parse::<usize>().ok()?),
        value => value.get(step),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::Kinds;

    /// Stored before sysctls and resources of volumes were checked.
    fn stored() -> Value {
        let container = json!({"name": "a", "image": "i", "imagePullPolicy": "Always", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let sysctls = json!([{"name": "net.core.somaxconn", "value": "1"}]);
        let spec = json!({
            "hostNetwork": true, "securityContext": {"sysctls": sysctls}, "containers": [container],
            "volumes": [{"name": "v", "hostPath": {"path": "/a", "type": "Odd"}}],
        });
        json!({"metadata": {"name": "p", "namespace": "n", "resourceVersion": "1", "finalizers": ["a/b"]}, "spec": spec})
    }

    #[track_caller]
    fn check(edit: impl Fn(&mut Value), complaints: &[&str]) {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        assert!(kind.validate(&stored()).len() > 1, "the object is one that is refused today");
        let mut new = stored();
        edit(&mut new);
        kind.default(&mut new);
        kind.prepare_update(&mut new, &stored());
        let found: Vec<_> = kind.validate_update(&new, &stored()).iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), complaints.len(), "{found:?}");
        for (found, expected) in found.iter().zip(complaints) {
            assert!(found.starts_with(expected), "{found}");
        }
    }

    #[test]
    fn what_was_stored_never_locks_itself_up() {
        check(|_| (), &[]);
        check(|pod| _ = pod["metadata"].as_object_mut().unwrap().remove("finalizers"), &[]);
        check(|pod| pod["spec"]["containers"][0]["image"] = "j".into(), &[]);
        check(|pod| pod["metadata"]["labels"] = json!({"a": "b"}), &[]);
    }

    #[test]
    fn what_is_changed_must_be_right() {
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
    fn paths_lead_to_values() {
        let object = json!({"a": [{"b": {"c.d/e": 1}}], "f": 2});
        assert_eq!(at(&object, "a[0].b[c.d/e]"), Some(&json!(1)));
        assert_eq!((at(&object, "f"), at(&object, "a[1].b")), (Some(&json!(2)), None));
    }
}
