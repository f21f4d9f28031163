//! The rules for pods and pod templates: defaults that depend on other fields, the initial status and the
//! QoS class.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::defaults::DefaultingRules;
use super::{BuiltinRules, app_armor, cleanup, label_keys, list, pod_resources, warnings};
use kube_api_schema::Level;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::image_reference::Reference;
use kube_api_values::quantity::Quantity;

static POD_SPEC_DEFAULTS: LazyLock<DefaultingRules> =
    LazyLock::new(|| DefaultingRules::from_table(Level::V1_35, "PodSpec"));

/// The container lists of a pod spec.
pub(super) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

pub(super) fn rules() -> BuiltinRules {
    BuiltinRules {
        set_defaults: default_with_pod_resources,
        on_create: prepare_create,
        pod_pointer: "/spec",
        on_status_update: keep_omitted_status,
        warnings: warnings::pod,
        ..BuiltinRules::NONE
    }
}

/// Applies the defaults to the pod template at a JSON pointer.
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

/// Keeps the status fields that an older client omits because it does not know them.
pub(super) fn keep_omitted_status(new: &mut Value, old: &Value) {
    if new["status"]["qosClass"].is_null() {
        super::restore(new, old, "status", "qosClass");
    }

    let Some(status) = new.get_mut("status") else { return };
    keep_observed_generation(status, &old["status"]);

    // A type may occur several times, and its conditions are then matched in order.
    let mut unmatched: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for condition in list(old, "/status/conditions").iter().rev() {
        unmatched.entry(super::text(condition, "/type")).or_default().push(condition);
    }

    for condition in status.get_mut("conditions").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(old) = unmatched.get_mut(super::text(condition, "/type")).and_then(Vec::pop) {
            keep_observed_generation(condition, old);
        }
    }
}

fn keep_observed_generation(new: &mut Value, old: &Value) {
    const FIELD: &str = "observedGeneration";

    let is_omitted = new[FIELD].as_i64().unwrap_or_default() == 0;
    if is_omitted && let (Value::Object(new), Some(generation)) = (new, old.get(FIELD)) {
        new.insert(FIELD.to_owned(), generation.clone());
    }
}

fn default_with_pod_resources(pod: &mut Value) {
    default(pod);
    if let Some(spec) = pod.get_mut("spec") {
        pod_resources::default_on_decode(spec);
    }
}

pub(super) fn default(pod: &mut Value) {
    super::sync_singular_and_plural(pod.get_mut("status"), ("podIP", "podIPs"), Some("ip"));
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
            default_requests_from_limits(container);
            if host_network {
                default_host_ports(container);
            }
        }
    }
}

/// Iterates mutably over the items of the list field `key`.
pub(super) fn items<'v>(object: &'v mut Value, key: &str) -> impl Iterator<Item = &'v mut Value> {
    object.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

fn default_spec(spec: &mut Value) {
    cleanup::apply(cleanup::POD_SPEC, spec);
    POD_SPEC_DEFAULTS.apply(spec);
    for key in CONTAINER_LISTS {
        for container in items(spec, key) {
            default_pull_policy(container, "image", "imagePullPolicy");
        }
    }
    for volume in items(spec, "volumes") {
        let Value::Object(map) = &mut *volume else { continue };
        if map.keys().all(|key| key == "name") {
            map.insert("emptyDir".to_owned(), json!({}));
        }
        if let Some(image) = map.get_mut("image") {
            default_pull_policy(image, "reference", "pullPolicy");
        }
    }
    sync_service_account_alias(spec);
}

/// Syncs `serviceAccountName` with its deprecated alias `serviceAccount`.
fn sync_service_account_alias(spec: &mut Value) {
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

/// Defaults an image pull policy: `Always` for an image without a tag or with `:latest`, otherwise `IfNotPresent`.
fn default_pull_policy(holder: &mut Value, image: &str, policy: &str) {
    let latest = Reference::split(holder.get(image).and_then(Value::as_str).unwrap_or_default()).is_latest();
    if let Value::Object(map) = holder {
        super::set_default(map, policy, if latest { "Always" } else { "IfNotPresent" });
    }
}

fn default_requests_from_limits(container: &mut Value) {
    let limits = container.at("/resources/limits").and_then(Value::as_object).cloned();
    let Some(limits) = limits.filter(|l| !l.is_empty()) else { return };
    let Some(requests) = super::object_at(container, &["resources", "requests"]) else { return };
    for (resource, quantity) in limits {
        requests.entry(resource).or_insert(quantity);
    }
}

fn default_host_ports(container: &mut Value) {
    for port in items(container, "ports") {
        let number = port.field("containerPort").cloned();
        if let (Value::Object(map), Some(number)) = (port, number)
            && map.get("hostPort").is_none_or(|p| p == 0)
        {
            map.insert("hostPort".to_owned(), number);
        }
    }
}

/// Prepares a new pod: merges label keys into its selectors and sets the phase `Pending`. A pod with
/// scheduling gates gets the `SchedulingGated` condition here, because schedulers ignore it.
pub(super) fn prepare_create(pod: &mut Value) {
    label_keys::merge_into_selectors(pod);
    app_armor::fields_from_annotations(pod);
    let class = qos_class(pod.field("spec").unwrap_or(&Value::Null));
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

/// Computes a pod's QoS class: `Guaranteed` if every container has CPU and memory limits equal to its
/// requests, `BestEffort` if there are no requests or limits, otherwise `Burstable`.
pub(in crate::kinds) fn qos_class(spec: &Value) -> &'static str {
    let mut requests = BTreeMap::new();
    let mut limits = BTreeMap::new();
    let mut guaranteed = true;
    // Pod-level resources, if set, determine the class instead of the containers' resources.
    let pod_level = pod_resources::is_set(spec).then_some(spec);
    let containers = list(spec, "/containers").iter().chain(list(spec, "/initContainers"));
    for holder in pod_level.into_iter().chain(containers.filter(|_| pod_level.is_none())) {
        add_cpu_and_memory(&mut requests, holder.at("/resources/requests"));
        let limited = add_cpu_and_memory(&mut limits, holder.at("/resources/limits"));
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

/// Adds the CPU and memory quantities to `total`, and returns how many of the two were set.
fn add_cpu_and_memory<'v>(total: &mut BTreeMap<&'v str, i128>, resources: Option<&'v Value>) -> usize {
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
