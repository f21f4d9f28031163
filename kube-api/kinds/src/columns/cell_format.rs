//! Formats table cells that are computed from several fields of an object.

use std::collections::BTreeSet;

use jiff::Timestamp;
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::LabelSelector;
use serde_json::{Map, Value};

use super::{human_duration, since};

/// The number of addresses, ports or hosts that a cell shows before `+ 2 more...`.
const MAX_ITEMS_SHOWN: usize = 3;

fn number(value: &Value, pointer: &str) -> i64 {
    value.pointer(pointer).and_then(Value::as_i64).unwrap_or_default()
}

pub(super) fn non_empty_or<'a>(text: &'a str, missing: &'a str) -> &'a str {
    if text.is_empty() { missing } else { text }
}

fn join(parts: impl IntoIterator<Item = impl AsRef<str>>, separator: &str) -> String {
    parts.into_iter().map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join(separator)
}

/// Joins the first few items with commas, and counts the rest. Returns `missing` if there are none.
fn join_truncated(items: &[String], missing: &str) -> Value {
    if items.is_empty() {
        return missing.into();
    }

    let shown = join(items.iter().take(MAX_ITEMS_SHOWN), ",");
    if items.len() <= MAX_ITEMS_SHOWN {
        return shown.into();
    }
    format!("{shown} + {} more...", items.len() - MAX_ITEMS_SHOWN).into()
}

/// Joins the string at `pointer` in each element of the list at `at` with commas. Returns `missing` if the
/// result is empty.
pub(super) fn joined(object: &Value, at: &str, pointer: &str, missing: &str) -> Value {
    let texts = list(object, at).iter().map(|element| text(element, pointer));
    non_empty_or(&join(texts, ","), missing).into()
}

/// Returns the first of an object's status conditions that has this type.
pub(super) fn condition<'v>(object: &'v Value, ty: &str) -> Option<&'v Value> {
    list(object, "/status/conditions").iter().find(|condition| condition["type"] == ty)
}

pub(super) fn is_condition_true(object: &Value, ty: &str) -> bool {
    let conditions = list(object, "/status/conditions");
    conditions.iter().any(|condition| text(condition, "/type") == ty && condition["status"] == "True")
}

/// Joins a field of each container in the pod template at the pointer `template`.
pub(super) fn container_field(object: &Value, template: &str, field: &str) -> Value {
    joined(object, &format!("{template}/spec/containers"), &format!("/{field}"), "")
}

pub(super) fn labels(map: Option<&Value>) -> Value {
    match map {
        Some(Value::Object(map)) if !map.is_empty() => {
            let pairs =
                map.iter().map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
            join(pairs, ",").into()
        }
        _ => "<none>".into(),
    }
}

/// Formats a `LabelSelector`, or the plain label map that older kinds use.
pub(super) fn selector(selector: Option<&Value>) -> Value {
    let Some(object) = selector else { return "<none>".into() };
    let is_label_selector = object["matchLabels"].is_object() || object.get("matchExpressions").is_some();
    if !is_label_selector {
        return labels(selector);
    }

    match LabelSelector::from_object(object) {
        Ok(selector) => non_empty_or(&selector.to_string(), "<none>").into(),
        Err(_) => "<error>".into(),
    }
}

/// Formats the numbers at two pointers as `2/3`.
pub(super) fn ratio(object: &Value, part: &str, total: &str) -> Value {
    format!("{}/{}", number(object, part), number(object, total)).into()
}

/// Formats the object reference at `pointer` as `Deployment/web`.
pub(super) fn reference(object: &Value, pointer: &str) -> Value {
    let reference = object.at(pointer).unwrap_or(&Value::Null);
    format!("{}/{}", text(reference, "/kind"), text(reference, "/name")).into()
}

pub(super) fn data_count(config_map: &Value) -> Value {
    let text_entries = config_map["data"].as_object().map_or(0, Map::len);
    let binary_entries = config_map["binaryData"].as_object().map_or(0, Map::len);
    (text_entries + binary_entries).into()
}

fn host_port(address: &str, port: i64) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

pub(super) fn endpoints(object: &Value) -> Value {
    let mut all = Vec::new();
    for subset in list(object, "/subsets") {
        let ips = list(subset, "/addresses").iter().map(|address| text(address, "/ip"));
        let ports = list(subset, "/ports");

        // A headless Service may have no ports.
        if ports.is_empty() {
            all.extend(ips.clone().map(str::to_owned));
        }
        for port in ports {
            all.extend(ips.clone().map(|ip| host_port(ip, number(port, "/port"))));
        }
    }
    join_truncated(&all, "<none>")
}

pub(super) fn slice_ports(slice: &Value) -> Value {
    let ports: Vec<String> = list(slice, "/ports").iter().map(slice_port).collect();
    join_truncated(&ports, "<unset>")
}

fn slice_port(port: &Value) -> String {
    match port["port"].as_i64() {
        Some(number) => number.to_string(),
        None => non_empty_or(text(port, "/name"), "*").to_owned(),
    }
}

pub(super) fn slice_endpoints(slice: &Value) -> Value {
    let addresses = list(slice, "/endpoints").iter().flat_map(|endpoint| list(endpoint, "/addresses"));
    let all: Vec<String> = addresses.filter_map(Value::as_str).map(str::to_owned).collect();
    join_truncated(&all, "<unset>")
}

pub(super) fn service_ports(service: &Value) -> Value {
    let ports = list(service, "/spec/ports").iter().map(service_port);
    non_empty_or(&join(ports, ","), "<none>").into()
}

fn service_port(spec: &Value) -> String {
    let port = number(spec, "/port");
    let protocol = text(spec, "/protocol");
    match number(spec, "/nodePort") {
        0 => format!("{port}/{protocol}"),
        node_port => format!("{port}:{node_port}/{protocol}"),
    }
}

fn load_balancers(object: &Value) -> BTreeSet<&str> {
    list(object, "/status/loadBalancer/ingress")
        .iter()
        .map(|ingress| non_empty_or(text(ingress, "/ip"), text(ingress, "/hostname")))
        .filter(|address| !address.is_empty())
        .collect()
}

pub(super) fn external_address(service: &Value) -> Value {
    let external_ips = list(service, "/spec/externalIPs").iter().filter_map(Value::as_str);
    match text(service, "/spec/type") {
        "ExternalName" => text(service, "/spec/externalName").into(),
        "LoadBalancer" => {
            let addresses = load_balancers(service).into_iter().chain(external_ips);
            non_empty_or(&join(addresses, ","), "<pending>").into()
        }
        "ClusterIP" | "NodePort" => non_empty_or(&join(external_ips, ","), "<none>").into(),
        _ => "<unknown>".into(),
    }
}

pub(super) fn ingress_addresses(ingress: &Value) -> String {
    join(load_balancers(ingress), ",")
}

pub(super) fn ingress_hosts(ingress: &Value) -> Value {
    let hosts = list(ingress, "/spec/rules").iter().map(|rule| text(rule, "/host"));
    let hosts: Vec<String> = hosts.filter(|host| !host.is_empty()).map(str::to_owned).collect();
    join_truncated(&hosts, "*")
}

pub(super) fn ingress_ports(ingress: &Value) -> Value {
    let ports = if list(ingress, "/spec/tls").is_empty() { "80" } else { "80, 443" };
    ports.into()
}

pub(super) fn ingress_class_parameters(class: &Value) -> Value {
    let Some(parameters) = class.at("/spec/parameters") else { return "<none>".into() };
    let kind = text(parameters, "/kind");
    let name = text(parameters, "/name");
    match text(parameters, "/apiGroup") {
        "" => format!("{kind}/{name}").into(),
        group => format!("{kind}.{group}/{name}").into(),
    }
}

pub(super) fn node_status(node: &Value) -> Value {
    let readiness = match condition(node, "Ready") {
        Some(ready) if ready["status"] == "True" => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    if node["spec"]["unschedulable"] == true {
        return format!("{readiness},SchedulingDisabled").into();
    }
    readiness.into()
}

pub(super) fn node_roles(node: &Value) -> Value {
    let Some(Value::Object(labels)) = node.at("/metadata/labels") else { return "<none>".into() };
    let roles = labels.iter().filter_map(|(key, value)| role_of_label(key, value));
    let roles: BTreeSet<&str> = roles.filter(|role| !role.is_empty()).collect();
    non_empty_or(&join(roles, ","), "<none>").into()
}

fn role_of_label<'v>(key: &'v str, value: &'v Value) -> Option<&'v str> {
    if key == "kubernetes.io/role" { value.as_str() } else { key.strip_prefix("node-role.kubernetes.io/") }
}

pub(super) fn node_address(node: &Value, ty: &str) -> Value {
    match list(node, "/status/addresses").iter().find(|address| address["type"] == ty) {
        Some(address) => non_empty_or(text(address, "/address"), "<none>").into(),
        None => "<none>".into(),
    }
}

/// Formats the age of the first timestamp among `pointers` that is set.
fn age_of_first(object: &Value, pointers: &[&str], now: Timestamp) -> Value {
    let time = pointers.iter().filter_map(|pointer| object.pointer(pointer)).find(|time| !time.is_null());
    since(time, now).into()
}

pub(super) fn event_first_seen(event: &Value, now: Timestamp) -> Value {
    age_of_first(event, &["/firstTimestamp", "/eventTime"], now)
}

pub(super) fn event_last_seen(event: &Value, now: Timestamp) -> Value {
    age_of_first(event, &["/series/lastObservedTime", "/lastTimestamp", "/firstTimestamp", "/eventTime"], now)
}

pub(super) fn event_count(event: &Value) -> Value {
    if let Some(count) = event.at("/series/count") {
        return count.clone();
    }
    match number(event, "/count") {
        // An event with neither a series nor a count has happened once.
        0 => 1.into(),
        count => count.into(),
    }
}

pub(super) fn event_object(event: &Value) -> Value {
    let kind = text(event, "/involvedObject/kind").to_lowercase();
    match text(event, "/involvedObject/name") {
        "" => kind.into(),
        name => format!("{kind}/{name}").into(),
    }
}

pub(super) fn event_source(event: &Value) -> Value {
    let component = non_empty_or(text(event, "/source/component"), text(event, "/reportingComponent"));
    match non_empty_or(text(event, "/source/host"), text(event, "/reportingInstance")) {
        "" => component.into(),
        host => format!("{component}, {host}").into(),
    }
}

pub(super) fn phase(object: &Value) -> Value {
    if object.at("/metadata/deletionTimestamp").is_some() {
        return "Terminating".into();
    }
    text(object, "/status/phase").into()
}

pub(super) fn claim_ref(volume: &Value) -> Value {
    let Some(claim) = volume.at("/spec/claimRef") else { return "".into() };
    format!("{}/{}", text(claim, "/namespace"), text(claim, "/name")).into()
}

pub(super) fn access_modes(object: &Value, pointer: &str) -> Value {
    const ABBREVIATIONS: [(&str, &str); 4] = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];

    let modes = list(object, pointer);
    let given = ABBREVIATIONS.iter().filter(|(mode, _)| modes.iter().any(|given| given == mode));
    join(given.map(|(_, abbreviation)| abbreviation), ",").into()
}

/// Returns `cell` if the PVC is bound to a volume, and an empty string otherwise.
pub(super) fn if_bound(claim: &Value, cell: impl Into<Value>) -> Value {
    if text(claim, "/spec/volumeName").is_empty() { "".into() } else { cell.into() }
}

/// Returns the storage class of a PV or PVC. The legacy beta annotation takes precedence over `storageClassName`.
pub(super) fn storage_class(object: &Value) -> Value {
    let annotation = &object["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"];
    scalar_to_string(annotation, text(object, "/spec/storageClassName")).into()
}

/// Formats a number or string as a string, or returns `missing` for null.
pub(super) fn scalar_to_string(value: &Value, missing: &str) -> String {
    match value {
        Value::Null => missing.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(super) fn quota_requests(quota: &Value) -> Value {
    quota_usage(quota, |resource| !resource.starts_with("limits."))
}

pub(super) fn quota_limits(quota: &Value) -> Value {
    quota_usage(quota, |resource| resource.starts_with("limits."))
}

/// Formats the used and the allowed amount of a ResourceQuota's resources, such as `pods: 1/10`.
fn quota_usage(quota: &Value, is_shown: fn(&str) -> bool) -> Value {
    let Some(Value::Object(hard)) = quota.at("/status/hard") else { return "".into() };

    let mut usages = Vec::new();
    for (resource, allowed) in hard.iter().filter(|(resource, _)| is_shown(resource)) {
        let used = quota["status"]["used"][resource].as_str().unwrap_or("0");
        usages.push(format!("{resource}: {used}/{}", allowed.as_str().unwrap_or_default()));
    }
    usages.join(", ").into()
}

pub(super) fn controller(object: &Value) -> Value {
    let owner = list(object, "/metadata/ownerReferences").iter().find(|owner| owner["controller"] == true);
    let Some(owner) = owner else { return "<none>".into() };

    let kind = text(owner, "/kind").to_lowercase();
    let name = text(owner, "/name");
    match text(owner, "/apiVersion").split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{name}").into(),
        None => format!("{kind}/{name}").into(),
    }
}

pub(super) fn job_status(job: &Value) -> Value {
    let status = if is_condition_true(job, "Complete") {
        "Complete"
    } else if is_condition_true(job, "Failed") {
        "Failed"
    } else if job.at("/metadata/deletionTimestamp").is_some() {
        "Terminating"
    } else if is_condition_true(job, "Suspended") {
        "Suspended"
    } else if is_condition_true(job, "FailureTarget") {
        "FailureTarget"
    } else if is_condition_true(job, "SuccessCriteriaMet") {
        "SuccessCriteriaMet"
    } else {
        "Running"
    };
    status.into()
}

pub(super) fn job_completions(job: &Value) -> Value {
    let succeeded = number(job, "/status/succeeded");
    let parallelism = number(job, "/spec/parallelism");
    match job.at("/spec/completions").and_then(Value::as_i64) {
        Some(completions) => format!("{succeeded}/{completions}").into(),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}").into(),
        None => format!("{succeeded}/1").into(),
    }
}

pub(super) fn job_duration(job: &Value, now: Timestamp) -> Value {
    let Ok(start) = text(job, "/status/startTime").parse::<Timestamp>() else { return "".into() };
    let end = text(job, "/status/completionTime").parse::<Timestamp>().unwrap_or(now);
    human_duration(end.as_second() - start.as_second()).into()
}

pub(super) fn cron_suspended(cron_job: &Value) -> Value {
    match cron_job.at("/spec/suspend") {
        Some(Value::Bool(true)) => "True".into(),
        Some(Value::Bool(false)) => "False".into(),
        _ => "<unset>".into(),
    }
}

pub(super) fn cron_last_schedule(cron_job: &Value, now: Timestamp) -> Value {
    let last = cron_job.at("/status/lastScheduleTime");
    if last.is_none() { "<none>".into() } else { since(last, now).into() }
}

pub(super) fn csr_condition(request: &Value) -> Value {
    let decision = if condition(request, "Denied").is_some() {
        "Denied"
    } else if condition(request, "Approved").is_some() {
        "Approved"
    } else {
        "Pending"
    };

    let mut status = decision.to_owned();
    if condition(request, "Failed").is_some() {
        status.push_str(",Failed");
    }
    if !text(request, "/status/certificate").is_empty() {
        status.push_str(",Issued");
    }
    status.into()
}

/// Joins the names of a role binding's subjects of one kind.
pub(super) fn subjects(binding: &Value, kind: &str) -> Value {
    let subjects = list(binding, "/subjects").iter().filter(|subject| subject["kind"] == kind);
    let names = subjects.map(|subject| match kind {
        "ServiceAccount" => format!("{}/{}", text(subject, "/namespace"), text(subject, "/name")),
        _ => text(subject, "/name").to_owned(),
    });
    join(names, ", ").into()
}
