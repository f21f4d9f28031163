//! The rules for pods and pod templates: defaults that depend on other fields, the initial status and the
//! QoS class.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use kube_api_schema::Level;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::image_reference::Reference;
use kube_api_values::quantity::Quantity;
use serde_json::{Value, json};

use super::defaults::DefaultingRules;
use super::{
    BuiltinRules, app_armor, cleanup, label_keys, list, object_at, pod_resources, restore, set_default,
    sync_singular_and_plural, text, warnings,
};

static POD_SPEC_DEFAULTS: LazyLock<DefaultingRules> =
    LazyLock::new(|| DefaultingRules::from_table(Level::V1_35, "PodSpec"));

/// The container lists of a pod spec.
pub(super) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// The resources that determine a pod's QoS class.
const QOS_RESOURCES: [&str; 2] = ["cpu", "memory"];

pub(super) fn rules() -> BuiltinRules {
    BuiltinRules {
        set_defaults: default_with_pod_resources,
        on_create: prepare_create,
        pod_pointer: Some("/spec"),
        on_status_update: keep_omitted_status,
        warnings: warnings::pod,
        ..BuiltinRules::NONE
    }
}

/// Applies the defaults to the pod template at a JSON pointer.
pub(super) fn default_template(object: &mut Value, pointer: &str) {
    let Some(Value::Object(template)) = object.pointer_mut(pointer) else { return };
    template.entry("metadata").or_insert_with(|| json!({}));
    if let Some(spec) = template.get_mut("spec") {
        default_spec(spec);
    }
}

/// Keeps the status fields that an older client omits because it does not know them.
pub(super) fn keep_omitted_status(new: &mut Value, old: &Value) {
    if new["status"]["qosClass"].is_null() {
        restore(new, old, "status", "qosClass");
    }

    let Some(status) = new.get_mut("status") else { return };
    keep_observed_generation(status, &old["status"]);

    // A type may occur several times, and its conditions are then matched in order.
    let mut unmatched: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for condition in list(old, "/status/conditions").iter().rev() {
        unmatched.entry(text(condition, "/type")).or_default().push(condition);
    }

    for condition in items(status, "conditions") {
        if let Some(old) = unmatched.get_mut(text(condition, "/type")).and_then(Vec::pop) {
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

/// Applies the defaults of a pod, which are those of a template and some that only a pod gets.
pub(super) fn default(pod: &mut Value) {
    if let Some(Value::Object(status)) = pod.get_mut("status") {
        sync_singular_and_plural(status, "podIP", "podIPs", Some("ip"));
    }

    let Some(spec) = pod.get_mut("spec") else { return };
    default_spec(spec);

    if let Some(grace_period) = spec.get_mut("terminationGracePeriodSeconds")
        && grace_period.as_i64().is_some_and(i64::is_negative)
    {
        *grace_period = 1.into();
    }

    let uses_host_network = spec.field("hostNetwork") == Some(&Value::Bool(true));
    for key in ["containers", "initContainers"] {
        for container in items(spec, key) {
            default_requests_from_limits(container);
            if uses_host_network {
                default_host_ports(container);
            }
        }
    }
}

/// Iterates mutably over the items of the list field `key`.
pub(super) fn items<'v>(object: &'v mut Value, key: &str) -> impl Iterator<Item = &'v mut Value> {
    object.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Applies the defaults that pods and pod templates share.
fn default_spec(spec: &mut Value) {
    cleanup::apply(cleanup::POD_SPEC, spec);
    POD_SPEC_DEFAULTS.apply(spec);

    for key in CONTAINER_LISTS {
        for container in items(spec, key) {
            default_pull_policy(container, "image", "imagePullPolicy");
        }
    }

    for volume in items(spec, "volumes") {
        let Value::Object(volume) = volume else { continue };
        let has_source = volume.keys().any(|key| key != "name");
        if !has_source {
            volume.insert("emptyDir".to_owned(), json!({}));
        }
        if let Some(image) = volume.get_mut("image") {
            default_pull_policy(image, "reference", "pullPolicy");
        }
    }

    sync_service_account_alias(spec);
}

/// Syncs `serviceAccountName` with its deprecated alias `serviceAccount`. If both are set, the alias loses.
fn sync_service_account_alias(spec: &mut Value) {
    let Value::Object(spec) = spec else { return };
    let keys = ["serviceAccountName", "serviceAccount"];
    let name = keys.into_iter().filter_map(|key| spec.get(key)).find(|name| *name != "").cloned();

    if let Some(name) = name {
        spec.insert("serviceAccount".to_owned(), name.clone());
        spec.insert("serviceAccountName".to_owned(), name);
    } else {
        spec.remove("serviceAccount");
    }
}

/// Defaults the pull policy of a container or an image volume: `Always` for an image without a tag or with `:latest`,
/// otherwise `IfNotPresent`.
fn default_pull_policy(parent: &mut Value, image_field: &str, policy_field: &str) {
    let Value::Object(parent) = parent else { return };
    let image = parent.get(image_field).and_then(Value::as_str).unwrap_or_default();
    let policy = if Reference::split(image).is_latest() { "Always" } else { "IfNotPresent" };
    set_default(parent, policy_field, policy);
}

fn default_requests_from_limits(container: &mut Value) {
    let Some(Value::Object(limits)) = container.at("/resources/limits") else { return };
    if limits.is_empty() {
        return;
    }

    let limits = limits.clone();
    let Some(requests) = object_at(container, &["resources", "requests"]) else { return };
    for (resource, quantity) in limits {
        requests.entry(resource).or_insert(quantity);
    }
}

/// Defaults each `hostPort` to its `containerPort`, since they are the same port in the host's network.
fn default_host_ports(container: &mut Value) {
    for port in items(container, "ports") {
        if let Some(number) = port.field("containerPort").cloned()
            && let Value::Object(port) = port
            && port.get("hostPort").is_none_or(|host_port| host_port == 0)
        {
            port.insert("hostPort".to_owned(), number);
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
            "type": "PodScheduled",
            "status": "False",
            "lastProbeTime": null,
            "lastTransitionTime": pod["metadata"]["creationTimestamp"],
            "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates",
        }]);
    }

    if let Value::Object(map) = pod {
        map.insert("status".to_owned(), status);
    }
}

/// Computes a pod's QoS class: `Guaranteed` if every container has CPU and memory limits equal to its
/// requests, `BestEffort` if there are no requests or limits, otherwise `Burstable`.
pub(in crate::kinds) fn qos_class(spec: &Value) -> &'static str {
    let mut totals = QosTotals::default();

    // Pod-level resources, if set, determine the class instead of the containers' resources.
    if pod_resources::is_set(spec) {
        totals.add(spec);
    } else {
        for container in list(spec, "/containers").iter().chain(list(spec, "/initContainers")) {
            totals.add(container);
        }
    }

    if totals.requests.is_empty() && totals.limits.is_empty() {
        "BestEffort"
    } else if !totals.lacks_limit && totals.requests == totals.limits {
        "Guaranteed"
    } else {
        "Burstable"
    }
}

/// A pod's total requests and limits of the [`QOS_RESOURCES`], in nano-units.
#[derive(Default)]
struct QosTotals<'v> {
    requests: BTreeMap<&'v str, i128>,
    limits: BTreeMap<&'v str, i128>,
    /// Whether any container lacks a limit for one of the resources.
    lacks_limit: bool,
}

impl<'v> QosTotals<'v> {
    /// Adds the `resources` of a container or of a pod spec.
    fn add(&mut self, parent: &'v Value) {
        add_qos_resources(&mut self.requests, parent.at("/resources/requests"));
        let limit_count = add_qos_resources(&mut self.limits, parent.at("/resources/limits"));
        if limit_count != QOS_RESOURCES.len() {
            self.lacks_limit = true;
        }
    }
}

/// Adds the CPU and memory quantities to `total`, and returns how many of the two were set.
fn add_qos_resources<'v>(total: &mut BTreeMap<&'v str, i128>, resources: Option<&'v Value>) -> usize {
    let Some(Value::Object(resources)) = resources else { return 0 };

    let mut count = 0;
    for (name, quantity) in resources {
        let quantity = quantity.as_str().and_then(|text| text.parse::<Quantity>().ok());
        let nanos = quantity.map_or(0, Quantity::nanos);
        if nanos > 0 && QOS_RESOURCES.contains(&name.as_str()) {
            *total.entry(name).or_default() += nanos;
            count += 1;
        }
    }
    count
}
