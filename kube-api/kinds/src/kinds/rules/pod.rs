//! Pods and pod templates: defaults that depend on other fields, the initial status, the quality-of-service class.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::defaults::Defaults;
use super::reference::is_latest;
use super::{Rules, app_armor, label_keys, list, tidy, warnings};
use kube_api_schema::Level;
use kube_api_schema::pointer::Reach;
use kube_api_values::quantity::Quantity;
use kube_api_values::totals::{is_shared, of_containers};

static SPEC: LazyLock<Defaults> = LazyLock::new(|| Defaults::of(Level::default(), "PodSpec"));

/// Every list of containers in a pod's specification.
pub(super) const CONTAINERS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

pub(super) fn rules() -> Rules {
    Rules { default, create, pods: "/spec", status: same_class, warnings: warnings::pod, ..Rules::NONE }
}

/// Fills in the specification of the template at a JSON pointer.
pub(super) fn default_template(object: &mut Value, pointer: &str) {
    if let Some(template) = object.pointer_mut(pointer) {
        if let Value::Object(map) = &mut *template {
            map.entry("metadata").or_insert_with(|| json!({}));
        }
        if let Some(spec) = template.get_mut("spec") {
            default_spec(spec);
        }
    }
}

/// A status that says nothing about the class leaves it as it is.
pub(super) fn same_class(new: &mut Value, old: &Value) {
    if new["status"]["qosClass"].is_null() {
        super::restore(new, old, "status", "qosClass");
    }
}

fn default(pod: &mut Value) {
    super::first_of(pod.get_mut("status"), ("podIP", "podIPs"), Some("ip"));
    let Some(spec) = pod.get_mut("spec") else { return };
    default_spec(spec);
    if let Some(grace) = spec
        .get_mut("terminationGracePeriodSeconds")
        .filter(|grace| grace.as_i64().is_some_and(i64::is_negative))
    {
        *grace = 1.into();
    }
    let host_network = spec.field("hostNetwork") == Some(&Value::Bool(true));
    for key in ["containers", "initContainers"] {
        for container in items(spec, key) {
            requests_from_limits(container);
            if host_network {
                ports_on_host(container);
            }
        }
    }
    if spec.field("resources").is_some() {
        shared_resources(spec);
    }
}

/// A pod that has resources as a whole has at least what its containers ask for, and asks for what it may have.
fn shared_resources(spec: &mut Value) {
    let (asked, most) = (of_containers(spec, "requests"), of_containers(spec, "limits"));
    let Some(Value::Object(resources)) = spec.get_mut("resources") else { return };
    let given = |list: &str| resources.get(list).and_then(Value::as_object).cloned().unwrap_or_default();
    let (mut limits, mut requests) = (given("limits"), given("requests"));
    if limits.is_empty() && requests.is_empty() {
        return;
    }
    let huge = |name: &str| name.starts_with("hugepages-");
    for (name, amount) in most.into_iter().filter(|(name, _)| huge(name)) {
        limits.entry(name).or_insert_with(|| amount.to_string().into());
    }
    if limits.is_empty() {
        return;
    }
    for (name, amount) in asked.into_iter().filter(|(name, _)| is_shared(name) && !huge(name)) {
        requests.entry(name).or_insert_with(|| amount.to_string().into());
    }
    for (name, amount) in limits.iter().filter(|(name, _)| is_shared(name)) {
        requests.entry(name.clone()).or_insert_with(|| amount.clone());
    }
    resources.insert("limits".to_owned(), limits.into());
    resources.insert("requests".to_owned(), requests.into());
}

/// The elements of a list.
pub(super) fn items<'v>(object: &'v mut Value, key: &str) -> impl Iterator<Item = &'v mut Value> {
    object.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

fn default_spec(spec: &mut Value) {
    tidy::apply(tidy::POD_SPEC, spec);
    SPEC.apply(spec);
    for key in CONTAINERS {
        for container in items(spec, key) {
            pull_policy(container, "image", "imagePullPolicy");
        }
    }
    for volume in items(spec, "volumes") {
        let Value::Object(map) = &mut *volume else { continue };
        if map.keys().all(|key| key == "name") {
            map.insert("emptyDir".to_owned(), json!({}));
        }
        if let Some(image) = map.get_mut("image") {
            pull_policy(image, "reference", "pullPolicy");
        }
    }
    account_alias(spec);
}

/// `serviceAccount` is the old name of `serviceAccountName`; both are served.
fn account_alias(spec: &mut Value) {
    let Value::Object(map) = spec else { return };
    let given = |key: &str| map.get(key).filter(|v| *v != "").cloned();
    match given("serviceAccountName").or_else(|| given("serviceAccount")) {
        Some(name) => {
            map.insert("serviceAccount".to_owned(), name.clone());
            map.insert("serviceAccountName".to_owned(), name);
        }
        None => {
            map.remove("serviceAccount");
        }
    }
}

/// `Always` for images without a tag and for `:latest`, otherwise `IfNotPresent`.
fn pull_policy(holder: &mut Value, image: &str, policy: &str) {
    let latest = is_latest(holder.get(image).and_then(Value::as_str).unwrap_or_default());
    if let Value::Object(map) = holder {
        super::fill(map, policy, if latest { "Always" } else { "IfNotPresent" });
    }
}

fn requests_from_limits(container: &mut Value) {
    let limits = container.at("/resources/limits").and_then(Value::as_object).cloned();
    let Some(limits) = limits.filter(|l| !l.is_empty()) else { return };
    let Some(requests) = super::object_at(container, &["resources", "requests"]) else { return };
    for (resource, quantity) in limits {
        requests.entry(resource).or_insert(quantity);
    }
}

fn ports_on_host(container: &mut Value) {
    for port in items(container, "ports") {
        let number = port.field("containerPort").cloned();
        if let (Value::Object(map), Some(number)) = (port, number)
            && map.get("hostPort").is_none_or(|p| p == 0)
        {
            map.insert("hostPort".to_owned(), number);
        }
    }
}

/// A new pod's selectors are completed; it is pending, and says so if its gates keep it from being scheduled: schedulers do not look at it.
fn create(pod: &mut Value) {
    label_keys::merge(pod);
    app_armor::fields_from_annotations(pod);
    let class = quality_of_service(pod.field("spec").unwrap_or(&Value::Null));
    let mut status = json!({"phase": "Pending", "qosClass": class});
    if !list(pod, "/spec/schedulingGates").is_empty() {
        status["conditions"] = json!([{
            "type": "PodScheduled", "status": "False", "lastProbeTime": null,
            "lastTransitionTime": pod["metadata"]["creationTimestamp"],
            "reason": "SchedulingGated", "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }
    if let Value::Object(map) = pod {
        map.insert("status".to_owned(), status);
    }
}

/// `Guaranteed` when every container's CPU and memory limits are given and equal the requests, `BestEffort` when nothing
/// is given, otherwise `Burstable`.
pub(in crate::kinds) fn quality_of_service(spec: &Value) -> &'static str {
    let (mut requests, mut limits) = (BTreeMap::new(), BTreeMap::new());
    let mut guaranteed = true;
    // A pod that has resources as a whole is judged by them.
    let whole = spec.field("resources").map(|_| spec);
    let containers = list(spec, "/containers").iter().chain(list(spec, "/initContainers"));
    for holder in whole.into_iter().chain(containers.filter(|_| whole.is_none())) {
        add(&mut requests, holder.at("/resources/requests"));
        let limited = add(&mut limits, holder.at("/resources/limits"));
        guaranteed &= limited == 2;
    }
    if requests.is_empty() && limits.is_empty() {
        "BestEffort"
    } else if guaranteed && requests == limits {
        "Guaranteed"
    } else {
        "Burstable"
    }
}

/// Adds up CPU and memory; answers how many of the two were given.
fn add<'v>(total: &mut BTreeMap<&'v str, i128>, resources: Option<&'v Value>) -> usize {
    let mut given = 0;
    for (name, quantity) in resources.and_then(Value::as_object).into_iter().flatten() {
        let nanos = quantity.as_str().and_then(|q| q.parse::<Quantity>().ok()).map_or(0, Quantity::nanos);
        if nanos > 0 && matches!(name.as_str(), "cpu" | "memory") {
            *total.entry(name).or_default() += nanos;
            given += 1;
        }
    }
    given
}
