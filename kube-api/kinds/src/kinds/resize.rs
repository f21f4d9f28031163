//! In-place pod resize: the `resize` subresource.

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::rules::{pod_resources, qos_class};
use super::{Kind, semantic};

/// The container lists whose containers can be resized.
const CONTAINER_LISTS: [&str; 2] = ["containers", "initContainers"];
/// The container fields that a resize may change.
const RESIZABLE_FIELDS: [&str; 2] = ["resources", "resizePolicy"];

fn items<'v>(pod: &'v Value, list: &str) -> &'v [Value] {
    let list = pod.get("spec").and_then(|spec| spec.get(list)).and_then(Value::as_array);
    list.map(Vec::as_slice).unwrap_or_default()
}

fn has_same_names(new: &[Value], old: &[Value]) -> bool {
    new.iter().map(|c| c.get("name")).eq(old.iter().map(|c| c.get("name")))
}

/// Returns the old pod spec with the new pod's resources. A list whose container names differ is copied as it
/// is, for validation to reject.
pub(super) fn resized_spec(level: Level, new: &Value, old: &Value) -> Value {
    let mut spec = old.get("spec").cloned().unwrap_or_default();

    // Pod-level resources can be resized from 1.36 on.
    if level >= Level::V1_36
        && let Value::Object(spec) = &mut spec
    {
        match new.at("/spec/resources") {
            Some(pod_resources) => spec.insert("resources".to_owned(), pod_resources.clone()),
            // An older client omits the field.
            None if level >= Level::V1_37 => None,
            None => spec.remove("resources"),
        };
    }

    for list in CONTAINER_LISTS {
        let after = items(new, list);
        let before = items(old, list);
        let Some(containers) = spec.get_mut(list).and_then(Value::as_array_mut) else { continue };
        if !has_same_names(after, before) {
            *containers = after.to_vec();
            continue;
        }

        for (container, given) in containers.iter_mut().zip(after) {
            let Value::Object(container) = container else { continue };
            for field in RESIZABLE_FIELDS {
                match given.get(field) {
                    Some(value) => container.insert(field.to_owned(), value.clone()),
                    None => container.remove(field),
                };
            }
        }
    }
    if level >= Level::V1_37 {
        pod_resources::default_after_admission(&mut spec);
    }
    spec
}

/// Validates a pod resize. `errors` holds the pod's general validation errors.
pub(super) fn validate(
    kind: &Kind,
    new: &Value,
    old: &Value,
    mut errors: Vec<FieldError>,
) -> Vec<FieldError> {
    if let Some(reason) = why_not_resizable(kind.level(), new, old) {
        return vec![FieldError::forbidden("[]", reason)];
    }

    let old_class = qos_class(&old["spec"]);
    if qos_class(&new["spec"]) != old_class {
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid("spec", old_class, detail));
    }

    // A kubelet that supports resizing reports the resources of its running containers.
    let mut statuses = old["status"]["containerStatuses"].as_array().into_iter().flatten();
    if let Some(running) = statuses.find(|status| status.at("/state/running").is_some())
        && running.get("resources").is_none()
    {
        errors.push(FieldError::forbidden("spec", "Pod running on node without support for resize"));
    }

    errors.extend(semantic::semantic_errors(kind, new, old, |new, old| {
        validate_resource_changes(kind.level(), new, old)
    }));
    errors
}

/// Returns the validation message for a pod that cannot be resized at all.
fn why_not_resizable(level: Level, new: &Value, old: &Value) -> Option<&'static str> {
    let has_pod_resources = old.at("/spec/resources").is_some() || new.at("/spec/resources").is_some();
    if level < Level::V1_36 && has_pod_resources {
        Some("pods with pod-level resources cannot be resized")
    } else if old.at("/metadata/annotations/kubernetes.io~1config.mirror").is_some() {
        Some("static pods cannot be resized")
    } else if text(old, "/spec/os/name") == "windows" {
        Some("windows pods cannot be resized")
    } else {
        None
    }
}

fn validate_resource_changes(level: Level, new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    validate_resources(&new["spec"], &old["spec"], ResizeTarget::Regular, "spec.resources", &mut errors);

    for list in CONTAINER_LISTS {
        let after = items(new, list);
        let before = items(old, list);
        let path = format!("spec.{list}");
        if after.len() != before.len() {
            errors.push(FieldError::forbidden(path, format!("{list} may not be added or removed on resize")));
            continue;
        }

        for (at, (after, before)) in after.iter().zip(before).enumerate() {
            if after.get("name") != before.get("name") {
                let detail = format!("{list} may not be renamed or reordered on resize");
                errors.push(FieldError::forbidden(format!("{path}[{at}].name"), detail));
                continue;
            }

            let target = ResizeTarget::of_container(level, list, before);
            validate_resources(after, before, target, &format!("{path}[{at}].resources"), &mut errors);
        }
    }
    errors
}

/// The part of a pod whose resources change, as far as the rules or the messages differ.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ResizeTarget {
    /// The pod itself, a container, or from 1.36 on an init container.
    Regular,
    Sidecar,
    /// An init container before 1.36, other than a sidecar.
    Immutable,
}

impl ResizeTarget {
    fn of_container(level: Level, list: &str, container: &Value) -> Self {
        if list != "initContainers" {
            return Self::Regular;
        }
        if text(container, "/restartPolicy") == "Always" {
            return Self::Sidecar;
        }
        if level < Level::V1_36 { Self::Immutable } else { Self::Regular }
    }
}

/// Validates the resource changes of a container or of a pod spec.
fn validate_resources(
    new: &Value,
    old: &Value,
    target: ResizeTarget,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    if target == ResizeTarget::Immutable {
        if RESIZABLE_FIELDS.iter().any(|field| new.get(field) != old.get(field)) {
            let detail = "resources for non-sidecar init containers are immutable";
            errors.push(FieldError::forbidden("spec", detail));
        }
        return;
    }

    let mut changes_others = new.at("/resources/claims") != old.at("/resources/claims");
    for field in ["requests", "limits"] {
        let after = new["resources"][field].as_object().cloned().unwrap_or_default();
        let before = old["resources"][field].as_object().cloned().unwrap_or_default();
        if before.keys().any(|name| !after.contains_key(name)) {
            let detail = format!("resource {field} cannot be removed");
            errors.push(FieldError::forbidden(format!("{path}.{field}"), detail));
        }

        for (name, amount) in &after {
            if !matches!(name.as_str(), "cpu" | "memory") && before.get(name) != Some(amount) {
                changes_others = true;
            }
        }
    }

    if changes_others {
        let detail = if target == ResizeTarget::Sidecar {
            "only cpu and memory resources for sidecar containers are mutable"
        } else {
            "only cpu and memory resources are mutable"
        };
        errors.push(FieldError::forbidden("spec", detail));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds::{Kinds, ResourceOrSubresource};

    use super::*;

    fn pod(containers: &Value) -> Value {
        let mut pod = json!({
            "metadata": {"name": "a", "namespace": "n", "resourceVersion": "1", "generation": 1},
            "spec": {"containers": containers},
        });
        Kinds::builtin().find("", "v1", "pods").unwrap().default(&mut pod);
        pod
    }

    fn container(name: &str, resources: &Value) -> Value {
        json!({"name": name, "image": "i", "resources": resources})
    }

    /// Resizes a test pod, and returns the errors, the new generation and the first container's resources.
    fn resize(containers: &Value, status: &Value) -> (Vec<String>, Value, Value) {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        let old =
            pod(&json!([container("a", &json!({"requests": {"cpu": "1"}})), container("b", &json!({}))]));
        let mut new = pod(containers);
        let mut old = old;
        old["status"] = status.clone();
        new["spec"]["priority"] = json!(7);
        ResourceOrSubresource::Resize.prepare(kind, &mut new, &old);
        let errors = ResourceOrSubresource::Resize.validate(kind, &new, &old, &|_| {});
        assert_eq!(new["spec"]["priority"], Value::Null, "nothing else changes");
        let resources = new["spec"]["containers"][0]["resources"].clone();
        (errors.iter().map(ToString::to_string).collect(), new["metadata"]["generation"].clone(), resources)
    }

    #[test]
    fn resize_allows_only_cpu_and_memory_changes() {
        let two = |a: Value| json!([container("a", &a), container("b", &json!({}))]);
        let (errors, generation, resources) = resize(&two(json!({"requests": {"cpu": "2"}})), &json!({}));
        assert_eq!((errors, generation), (Vec::new(), json!(2)));
        assert_eq!(resources, json!({"requests": {"cpu": "2"}}));
        let unsupported = json!({"containerStatuses": [{"state": {"running": {}}}]});
        let cases = [
            (
                two(
                    json!({"requests": {"cpu": "1", "example.com/gpu": "1"}, "limits": {"example.com/gpu": "1"}}),
                ),
                json!({}),
                vec!["spec: Forbidden: only cpu and memory resources are mutable"],
            ),
            (
                two(json!({"requests": {"memory": "1"}})),
                json!({}),
                vec!["spec.containers[0].resources.requests: Forbidden: resource requests cannot be removed"],
            ),
            (
                json!([container("a", &json!({"requests": {"cpu": "1"}}))]),
                json!({}),
                vec!["spec.containers: Forbidden: containers may not be added or removed on resize"],
            ),
            (
                two(json!({"requests": {"cpu": "2"}})),
                unsupported,
                vec!["spec: Forbidden: Pod running on node without support for resize"],
            ),
        ];
        for (containers, status, expected) in cases {
            assert_eq!(resize(&containers, &status).0, expected);
        }
    }

    #[test]
    fn refused_resize_reports_upstream_root_path() {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        let pod = json!({"spec": {"os": {"name": "windows"}}});

        let errors = validate(kind, &pod, &pod, Vec::new());
        assert_eq!(errors, [FieldError::forbidden("[]", "windows pods cannot be resized")]);
    }
}
