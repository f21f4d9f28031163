//! The defaults of pod-level resources.
//!
//! Before 1.37 they are set whenever a pod is decoded. From 1.37 they are set after mutating admission, so that
//! injected containers count, and limits are defaulted too.

use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::totals::{amounts, is_shared, of_containers};
use serde_json::{Map, Value};

use super::{list, object_at, restore};

/// Applies the defaults of 1.35 and 1.36, where requests are defaulted only if the pod has a limit.
pub(super) fn default_on_decode(spec: &mut Value) {
    if is_set(spec) {
        default_hugepage_limits(spec);
    }
    if !pod_level(spec, "limits").is_empty() {
        default_requests(spec);
    }
}

/// Applies the defaults of 1.37 and later.
pub(in crate::kinds) fn default_after_admission(spec: &mut Value) {
    if is_set(spec) {
        default_hugepage_limits(spec);
        default_requests(spec);
        default_limits(spec);
    }
}

/// Keeps the pod-level resources if an older client omits them from an update.
pub(super) fn keep_if_omitted(new: &mut Value, old: &Value) {
    if new["spec"]["resources"].is_null() {
        restore(new, old, "spec", "resources");
    }
}

/// Whether a pod spec has a pod-level request or limit.
pub(super) fn is_set(spec: &Value) -> bool {
    ["requests", "limits"].into_iter().any(|field| !pod_level(spec, field).is_empty())
}

/// Defaults each huge page limit to the containers' total, unless the pod requests that page size: huge pages
/// cannot be overcommitted, so the limit must then equal the request.
fn default_hugepage_limits(spec: &mut Value) {
    let requests = pod_level(spec, "requests");
    for (name, total) in of_containers(spec, "limits") {
        if is_hugepages(&name) && !requests.contains_key(&name) {
            set_default(spec, "limits", name, total.to_string().into());
        }
    }
}

/// Defaults each request to the containers' total, or else to the pod-level limit.
fn default_requests(spec: &mut Value) {
    for (name, total) in of_containers(spec, "requests") {
        if is_shared(&name) && !is_hugepages(&name) {
            set_default(spec, "requests", name, total.to_string().into());
        }
    }

    // Huge pages get their request only here, because it must equal the limit.
    for (name, limit) in pod_level(spec, "limits") {
        if is_shared(&name) {
            set_default(spec, "requests", name, limit);
        }
    }
}

/// Defaults the limit of a requested resource that every container limits: to their total, but at least the request.
fn default_limits(spec: &mut Value) {
    let totals = of_containers(spec, "limits");
    for (name, request) in amounts(&spec["resources"]["requests"]) {
        if is_shared(&name)
            && every_container_limits(spec, &name)
            && let Some(total) = totals.get(&name)
        {
            set_default(spec, "limits", name, request.max(*total).to_string().into());
        }
    }
}

fn every_container_limits(spec: &Value, name: &str) -> bool {
    let mut containers = list(spec, "/containers").iter().chain(list(spec, "/initContainers"));
    containers.all(|container| container["resources"]["limits"].get(name).is_some())
}

fn is_hugepages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Returns a copy of the pod-level `requests` or `limits`.
fn pod_level(spec: &Value, field: &str) -> Map<String, Value> {
    spec.field("resources").and_then(|resources| resources[field].as_object()).cloned().unwrap_or_default()
}

/// Adds a resource to the pod-level `requests` or `limits`, unless they already have it.
fn set_default(spec: &mut Value, field: &str, name: String, amount: Value) {
    if let Some(amounts) = object_at(spec, &["resources", field]) {
        amounts.entry(name).or_insert(amount);
    }
}

#[cfg(test)]
mod tests {
    use kube_api_schema::Level;
    use serde_json::json;

    use super::*;
    use crate::kinds::Kinds;

    /// Creates a pod with one container, into which admission injects a second one.
    fn create(level: Level, pod_level: &Value, own: &Value, injected: &Value) -> Value {
        let kind = Kinds::at(level).find("", "v1", "pods").unwrap();
        let container = |name: &str, resources: &Value| json!({"name": name, "resources": resources});
        let mut pod = json!({"spec": {"resources": pod_level, "containers": [container("a", own)]}});
        kind.default(&mut pod);
        pod["spec"]["containers"].as_array_mut().unwrap().push(container("b", injected));
        kind.default(&mut pod);
        kind.prepare_create(&mut pod);
        pod
    }

    fn cpu(field: &str, amount: &str) -> Value {
        json!({field: {"cpu": amount}})
    }

    #[test]
    fn pod_level_request_counts_injected_containers_from_1_37() {
        for (level, expected) in [(Level::V1_36, "1"), (Level::V1_37, "3")] {
            let pod = create(level, &cpu("limits", "4"), &cpu("requests", "1"), &cpu("requests", "2"));
            assert_eq!(pod["spec"]["resources"]["requests"]["cpu"], expected, "{level:?}");
        }
    }

    #[test]
    fn pod_level_limit_is_defaulted_if_every_container_has_one() {
        for (level, request, injected, expected) in [
            (Level::V1_37, "1", "limits", json!("3")),
            (Level::V1_37, "5", "limits", json!("5")),
            (Level::V1_37, "5", "requests", Value::Null),
            (Level::V1_36, "5", "limits", Value::Null),
        ] {
            let pod = create(level, &cpu("requests", request), &cpu("limits", "1"), &cpu(injected, "2"));
            assert_eq!(pod["spec"]["resources"]["limits"]["cpu"], expected, "{level:?} {request} {injected}");
        }
    }

    #[test]
    fn empty_pod_level_resources_do_not_decide_qos_class() {
        for empty in [json!({}), json!({"requests": {}}), json!({"limits": {}})] {
            let pod = create(Level::V1_37, &empty, &cpu("requests", "1"), &json!({}));
            assert_eq!(pod["status"]["qosClass"], "Burstable", "{empty}");
        }
    }

    #[test]
    fn update_without_pod_level_resources_keeps_them() {
        let old = create(Level::V1_37, &cpu("limits", "4"), &json!({}), &json!({}));
        let mut new = old.clone();
        new["spec"].as_object_mut().unwrap().remove("resources");
        Kinds::at(Level::V1_37).find("", "v1", "pods").unwrap().prepare_update(&mut new, &old);
        assert_eq!(new["spec"], old["spec"]);
    }
}
