//! The resources of a pod's containers, which may change while it runs.

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Kind, decoded};

/// Lists of containers that can be resized.
const LISTS: [&str; 2] = ["containers", "initContainers"];
/// What of a container changes.
const FIELDS: [&str; 2] = ["resources", "resizePolicy"];

fn items<'v>(pod: &'v Value, list: &str) -> &'v [Value] {
    let list = pod.get("spec").and_then(|spec| spec.get(list)).and_then(Value::as_array);
    list.map(Vec::as_slice).unwrap_or_default()
}

fn same_names(new: &[Value], old: &[Value]) -> bool {
    new.iter().map(|c| c.get("name")).eq(old.iter().map(|c| c.get("name")))
}

/// The old specification with the resources of the new one. Lists with other containers are taken as they are, and refused later.
pub(super) fn apply(level: Level, new: &Value, old: &Value) -> Value {
    let mut spec = old.get("spec").cloned().unwrap_or_default();
    if let (Value::Object(spec), true) = (&mut spec, level >= Level::V1_36) {
        match new.at("/spec/resources") {
            Some(shared) => spec.insert("resources".to_owned(), shared.clone()),
            None => spec.remove("resources"),
        };
    }
    for list in LISTS {
        let (now, then) = (items(new, list), items(old, list));
        let Some(containers) = spec.get_mut(list).and_then(Value::as_array_mut) else { continue };
        if !same_names(now, then) {
            *containers = now.to_vec();
            continue;
        }
        for (container, given) in containers.iter_mut().zip(now) {
            let Value::Object(container) = container else { continue };
            for field in FIELDS {
                match given.get(field) {
                    Some(value) => container.insert(field.to_owned(), value.clone()),
                    None => container.remove(field),
                };
            }
        }
    }
    spec
}

/// What is wrong with a resized pod, besides what is wrong with it as a pod (`errors`).
pub(super) fn validate(
    kind: &Kind,
    new: &Value,
    old: &Value,
    mut errors: Vec<FieldError>,
) -> Vec<FieldError> {
    let of_pod = |pod: &Value| kind.level() < Level::V1_36 && pod.at("/spec/resources").is_some();
    let mirror = old.at("/metadata/annotations/kubernetes.io~1config.mirror").is_some();
    let never = match () {
        () if of_pod(old) || of_pod(new) => "pods with pod-level resources cannot be resized",
        () if mirror => "static pods cannot be resized",
        () if text(old, "/spec/os/name") == "windows" => "windows pods cannot be resized",
        () => "",
    };
    if !never.is_empty() {
        return vec![FieldError::forbidden("", never)];
    }
    let (now, then) = (quality_of_service(kind, new), quality_of_service(kind, old));
    if now != then {
        let detail = "Pod QOS Class may not change as a result of resizing";
        errors.push(FieldError::invalid("spec", then, detail));
    }
    let mut running = old.at("/status/containerStatuses").and_then(Value::as_array).into_iter().flatten();
    let running = running.find(|status| status.at("/state/running").is_some());
    if running.is_some_and(|status| status.get("resources").is_none()) {
        errors.push(FieldError::forbidden("spec", "Pod running on node without support for resize"));
    }
    errors.extend(decoded::complaints(kind, new, old, |new, old| changes(kind.level(), new, old)));
    errors
}

/// The class that a new pod of this specification gets.
fn quality_of_service(kind: &Kind, pod: &Value) -> String {
    let mut fresh = pod.clone();
    kind.prepare_create(&mut fresh);
    text(&fresh, "/status/qosClass").to_owned()
}

fn changes(level: Level, new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    container(&mut errors, &new["spec"], &old["spec"], None, "spec.resources");
    for list in LISTS {
        let (now, then) = (items(new, list), items(old, list));
        let path = format!("spec.{list}");
        if now.len() != then.len() {
            errors.push(FieldError::forbidden(path, format!("{list} may not be added or removed on resize")));
            continue;
        }
        for (at, (now, then)) in now.iter().zip(then).enumerate() {
            if now.get("name") != then.get("name") {
                let detail = format!("{list} may not be renamed or reordered on resize");
                errors.push(FieldError::forbidden(format!("{path}[{at}].name"), detail));
            } else {
                let sidecar = (list == "initContainers").then(|| text(then, "/restartPolicy") == "Always");
                let sidecar = sidecar.filter(|is_one| *is_one || level < Level::V1_36);
                container(&mut errors, now, then, sidecar, &format!("{path}[{at}].resources"));
            }
        }
    }
    errors
}

/// `new` and `old` are containers, or specifications of pods. `sidecar`: whether an init container is one, if that matters.
fn container(errors: &mut Vec<FieldError>, new: &Value, old: &Value, sidecar: Option<bool>, path: &str) {
    if sidecar == Some(false) {
        if FIELDS.iter().any(|field| new.get(field) != old.get(field)) {
            let detail = "resources for non-sidecar init containers are immutable";
            errors.push(FieldError::forbidden("spec", detail));
        }
        return;
    }
    let amounts = |container: &Value, part: &str| {
        container.at(&format!("/resources/{part}")).and_then(Value::as_object).cloned().unwrap_or_default()
    };
    let mut fixed = new.at("/resources/claims") == old.at("/resources/claims");
    for part in ["requests", "limits"] {
        let (now, then) = (amounts(new, part), amounts(old, part));
        if then.keys().any(|name| !now.contains_key(name)) {
            let detail = format!("resource {part} cannot be removed");
            errors.push(FieldError::forbidden(format!("{path}.{part}"), detail));
        }
        let resizable = |name: &str| matches!(name, "cpu" | "memory");
        fixed &= now.iter().all(|(name, amount)| resizable(name) || then.get(name) == Some(amount));
    }
    if !fixed {
        let of_sidecars = if sidecar.is_some() { "for sidecar containers " } else { "" };
        let detail = format!("only cpu and memory resources {of_sidecars}are mutable");
        errors.push(FieldError::forbidden("spec", detail));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds::{Kinds, Part};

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

    /// What an update says, and the generation and first resources after it.
    fn resize(containers: &Value, status: &Value) -> (Vec<String>, Value, Value) {
        let kind = Kinds::builtin().find("", "v1", "pods").unwrap();
        let old =
            pod(&json!([container("a", &json!({"requests": {"cpu": "1"}})), container("b", &json!({}))]));
        let (mut new, mut old) = (pod(containers), old);
        old["status"] = status.clone();
        new["spec"]["priority"] = json!(7);
        Part::Resources.prepare(kind, &mut new, &old);
        let errors = Part::Resources.validate(kind, &new, &old);
        assert_eq!(new["spec"]["priority"], Value::Null, "nothing else changes");
        let resources = new["spec"]["containers"][0]["resources"].clone();
        (errors.iter().map(ToString::to_string).collect(), new["metadata"]["generation"].clone(), resources)
    }

    #[test]
    fn processor_and_memory_change_and_nothing_else() {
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
}
