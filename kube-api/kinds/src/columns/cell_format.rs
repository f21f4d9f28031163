//! Formats table cells that are computed from several fields of an object.

use std::collections::BTreeSet;

use jiff::Timestamp;
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::selector::LabelSelector;
use serde_json::{Map, Value};

use super::{human_duration, since};

fn number(value: &Value, pointer: &str) -> i64 {
    value.pointer(pointer).and_then(Value::as_i64).unwrap_or_default()
}

fn non_empty_or<'a>(text: &'a str, missing: &'a str) -> &'a str {
    if text.is_empty() { missing } else { text }
}

fn join(parts: impl IntoIterator<Item = impl AsRef<str>>, separator: &str) -> String {
    parts.into_iter().map(|p| p.as_ref().to_owned()).collect::<Vec<_>>().join(separator)
}

/// Joins the string at `pointer` in each element of the list at `at` with commas. Returns `missing` if the
/// result is empty.
pub(super) fn joined(object: &Value, at: &str, pointer: &str, missing: &str) -> Value {
    non_empty_or(&join(list(object, at).iter().map(|e| text(e, pointer)), ","), missing).into()
}

pub(super) fn container_field(object: &Value, template: &str, field: &str) -> Value {
    let containers = list(object, &format!("{template}/spec/containers"));
    join(containers.iter().map(|c| text(c, &format!("/{field}"))), ",").into()
}

pub(super) fn labels(map: Option<&Value>) -> Value {
    let map = map.and_then(Value::as_object);
    let pairs = map.into_iter().flatten().map(|(k, v)| format!("{k}={}", v.as_str().unwrap_or_default()));
    non_empty_or(&join(pairs, ","), "<none>").into()
}

/// Formats a `LabelSelector`, or the plain label map that older kinds use.
pub(super) fn selector(selector: Option<&Value>) -> Value {
    let Some(object) = selector else { return "<none>".into() };
    let is_label_selector =
        object.get("matchLabels").is_some_and(Value::is_object) || object.get("matchExpressions").is_some();
    if !is_label_selector {
        return labels(selector);
    }
    match LabelSelector::from_object(object) {
        Ok(selector) => non_empty_or(&selector.to_string(), "<none>").into(),
        Err(_) => "<error>".into(),
    }
}

pub(super) fn ratio(object: &Value, of: &str, all: &str) -> Value {
    format!("{}/{}", number(object, of), number(object, all)).into()
}

pub(super) fn reference(object: &Value, pointer: &str) -> Value {
    format!("{}/{}", text(object, &format!("{pointer}/kind")), text(object, &format!("{pointer}/name")))
        .into()
}

pub(super) fn data_count(object: &Value) -> Value {
    let count = |key| object.get(key).and_then(Value::as_object).map_or(0, Map::len);
    (count("data") + count("binaryData")).into()
}

fn join_truncated(items: &[String], max: usize) -> Value {
    if items.is_empty() {
        return "<none>".into();
    }
    let shown = join(items.iter().take(max), ",");
    if items.len() > max { format!("{shown} + {} more...", items.len() - max) } else { shown }.into()
}

fn host_port(address: &str, port: i64) -> String {
    if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
}

pub(super) fn endpoints(object: &Value) -> Value {
    let mut all = Vec::new();
    for subset in list(object, "/subsets") {
        let addresses = || list(subset, "/addresses").iter().map(|a| text(a, "/ip"));
        let ports = list(subset, "/ports");
        if ports.is_empty() {
            all.extend(addresses().map(str::to_owned));
        }
        for port in ports {
            all.extend(addresses().map(|a| host_port(a, number(port, "/port"))));
        }
    }
    join_truncated(&all, 3)
}

pub(super) fn slice_ports(object: &Value) -> Value {
    let port = |p: &Value| match p.get("port").and_then(Value::as_i64) {
        Some(port) => port.to_string(),
        None => non_empty_or(text(p, "/name"), "*").to_owned(),
    };
    let ports: Vec<String> = list(object, "/ports").iter().map(port).collect();
    if ports.is_empty() { "<unset>".into() } else { join_truncated(&ports, 3) }
}

pub(super) fn slice_endpoints(object: &Value) -> Value {
    let addresses = list(object, "/endpoints").iter().flat_map(|e| list(e, "/addresses"));
    let all: Vec<String> = addresses.filter_map(Value::as_str).map(str::to_owned).collect();
    if all.is_empty() { "<unset>".into() } else { join_truncated(&all, 3) }
}

pub(super) fn service_ports(object: &Value) -> Value {
    let port = |p: &Value| {
        let port = number(p, "/port");
        let protocol = text(p, "/protocol");
        match number(p, "/nodePort") {
            0 => format!("{port}/{protocol}"),
            node_port => format!("{port}:{node_port}/{protocol}"),
        }
    };
    non_empty_or(&join(list(object, "/spec/ports").iter().map(port), ","), "<none>").into()
}

fn load_balancers(object: &Value) -> BTreeSet<&str> {
    let address = |i| non_empty_or(text(i, "/ip"), text(i, "/hostname"));
    list(object, "/status/loadBalancer/ingress").iter().map(address).filter(|a| !a.is_empty()).collect()
}

pub(super) fn external_address(object: &Value) -> Value {
    let external_ips = || list(object, "/spec/externalIPs").iter().filter_map(Value::as_str);
    match text(object, "/spec/type") {
        "ExternalName" => text(object, "/spec/externalName").into(),
        "LoadBalancer" => {
            non_empty_or(&join(load_balancers(object).into_iter().chain(external_ips()), ","), "<pending>")
                .into()
        }
        "ClusterIP" | "NodePort" => non_empty_or(&join(external_ips(), ","), "<none>").into(),
        _ => "<unknown>".into(),
    }
}

pub(super) fn ingress_addresses(object: &Value) -> String {
    join(load_balancers(object), ",")
}

pub(super) fn ingress_hosts(object: &Value) -> Value {
    let rules = list(object, "/spec/rules").iter();
    let hosts: Vec<String> =
        rules.map(|r| text(r, "/host")).filter(|h| !h.is_empty()).map(str::to_owned).collect();
    if hosts.is_empty() { "*".into() } else { join_truncated(&hosts, 3) }
}

pub(super) fn ingress_ports(object: &Value) -> Value {
    if list(object, "/spec/tls").is_empty() { "80" } else { "80, 443" }.into()
}

pub(super) fn ingress_class_parameters(object: &Value) -> Value {
    let at = "/spec/parameters";
    if object.pointer(at).is_none() {
        return "<none>".into();
    }
    let group = text(object, "/spec/parameters/apiGroup");
    let kind = text(object, "/spec/parameters/kind");
    let dot = if group.is_empty() { "" } else { "." };
    format!("{kind}{dot}{group}/{}", text(object, "/spec/parameters/name")).into()
}

pub(super) fn node_status(object: &Value) -> Value {
    let ready = list(object, "/status/conditions").iter().find(|c| text(c, "/type") == "Ready");
    let mut status = match ready.map(|c| text(c, "/status")) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }
    .to_owned();
    if object.at("/spec/unschedulable") == Some(&Value::Bool(true)) {
        status.push_str(",SchedulingDisabled");
    }
    status.into()
}

pub(super) fn node_roles(object: &Value) -> Value {
    let labels = object.at("/metadata/labels").and_then(Value::as_object);
    let role = |(key, value): (&String, &Value)| match key.strip_prefix("node-role.kubernetes.io/") {
        Some(role) => Some(role.to_owned()),
        None if key == "kubernetes.io/role" => value.as_str().map(str::to_owned),
        None => None,
    };
    let roles: BTreeSet<String> =
        labels.into_iter().flatten().filter_map(role).filter(|r| !r.is_empty()).collect();
    non_empty_or(&join(roles, ","), "<none>").into()
}

pub(super) fn node_address(object: &Value, ty: &str) -> Value {
    let address = list(object, "/status/addresses").iter().find(|a| text(a, "/type") == ty);
    non_empty_or(address.map_or("", |a| text(a, "/address")), "<none>").into()
}

/// Formats the age of the first timestamp among `pointers` that is set.
fn age_of_first(object: &Value, pointers: &[&str], now: Timestamp) -> Value {
    let time = pointers.iter().find_map(|p| object.pointer(p).filter(|t| !t.is_null()));
    since(time, now).into()
}

pub(super) fn event_first_seen(object: &Value, now: Timestamp) -> Value {
    age_of_first(object, &["/firstTimestamp", "/eventTime"], now)
}

pub(super) fn event_last_seen(object: &Value, now: Timestamp) -> Value {
    age_of_first(
        object,
        &["/series/lastObservedTime", "/lastTimestamp", "/firstTimestamp", "/eventTime"],
        now,
    )
}

pub(super) fn event_count(object: &Value) -> Value {
    match (object.at("/series/count"), number(object, "/count")) {
        (Some(count), _) => count.clone(),
        (None, 0) => 1.into(),
        (None, count) => count.into(),
    }
}

pub(super) fn event_object(object: &Value) -> Value {
    let kind = text(object, "/involvedObject/kind").to_lowercase();
    match text(object, "/involvedObject/name") {
        "" => kind.into(),
        name => format!("{kind}/{name}").into(),
    }
}

pub(super) fn event_source(object: &Value) -> Value {
    let component = non_empty_or(text(object, "/source/component"), text(object, "/reportingComponent"));
    match non_empty_or(text(object, "/source/host"), text(object, "/reportingInstance")) {
        "" => component.into(),
        host => format!("{component}, {host}").into(),
    }
}

pub(super) fn phase(object: &Value) -> Value {
    let deleted = object.at("/metadata/deletionTimestamp").is_some();
    if deleted { "Terminating" } else { text(object, "/status/phase") }.into()
}

pub(super) fn claim_ref(object: &Value) -> Value {
    let claim = "/spec/claimRef";
    if object.pointer(claim).is_none() {
        return "".into();
    }
    format!("{}/{}", text(object, "/spec/claimRef/namespace"), text(object, "/spec/claimRef/name")).into()
}

pub(super) fn access_modes(object: &Value, pointer: &str) -> Value {
    let known = [
        ("ReadWriteOnce", "RWO"),
        ("ReadOnlyMany", "ROX"),
        ("ReadWriteMany", "RWX"),
        ("ReadWriteOncePod", "RWOP"),
    ];
    let given = known.iter().filter(|(mode, _)| list(object, pointer).iter().any(|given| given == mode));
    join(given.map(|(_, short)| short), ",").into()
}

/// Returns `cell` if the PVC is bound to a volume, and an empty string otherwise.
pub(super) fn if_bound(claim: &Value, cell: impl Into<Value>) -> Value {
    if text(claim, "/spec/volumeName").is_empty() { "".into() } else { cell.into() }
}

/// Returns the storage class of a PV or PVC. The legacy beta annotation takes precedence over `storageClassName`.
pub(super) fn storage_class(object: &Value) -> Value {
    scalar_to_string(
        &object["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"],
        text(object, "/spec/storageClassName"),
    )
    .into()
}

/// Formats a number or string as a string, or returns `missing` for null.
pub(super) fn scalar_to_string(value: &Value, missing: &str) -> String {
    match value {
        Value::Null => missing.to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(super) fn quota(object: &Value, limits: bool) -> Value {
    let hard = object.at("/status/hard").and_then(Value::as_object);
    let shown = hard.into_iter().flatten().filter(|(name, _)| name.starts_with("limits.") == limits);
    let line = |(name, hard): (&String, &Value)| {
        let used = object.at("/status/used").and_then(|u| u.get(name)).and_then(Value::as_str);
        format!("{name}: {}/{}", used.unwrap_or("0"), hard.as_str().unwrap_or_default())
    };
    join(shown.map(line), ", ").into()
}

pub(super) fn controller(object: &Value) -> Value {
    let owner = list(object, "/metadata/ownerReferences").iter().find(|o| o["controller"] == true);
    let Some(owner) = owner else { return "<none>".into() };
    let kind = text(owner, "/kind").to_lowercase();
    let name = text(owner, "/name");
    match text(owner, "/apiVersion").split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{name}").into(),
        None => format!("{kind}/{name}").into(),
    }
}

pub(super) fn job_status(object: &Value) -> Value {
    let has = |ty: &str| {
        list(object, "/status/conditions")
            .iter()
            .any(|c| text(c, "/type") == ty && text(c, "/status") == "True")
    };
    let deleted = object.at("/metadata/deletionTimestamp").is_some();
    match () {
        () if has("Complete") => "Complete",
        () if has("Failed") => "Failed",
        () if deleted => "Terminating",
        () if has("Suspended") => "Suspended",
        () if has("FailureTarget") => "FailureTarget",
        () if has("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    }
    .into()
}

pub(super) fn job_completions(object: &Value) -> Value {
    let succeeded = number(object, "/status/succeeded");
    let parallelism = number(object, "/spec/parallelism");
    match object.at("/spec/completions").and_then(Value::as_i64) {
        Some(completions) => format!("{succeeded}/{completions}"),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}"),
        None => format!("{succeeded}/1"),
    }
    .into()
}

pub(super) fn job_duration(object: &Value, now: Timestamp) -> Value {
    let time = |pointer| text(object, pointer).parse::<Timestamp>().ok();
    match (time("/status/startTime"), time("/status/completionTime")) {
        (None, _) => "".into(),
        (Some(start), end) => human_duration(end.unwrap_or(now).as_second() - start.as_second()).into(),
    }
}

pub(super) fn cron_suspended(object: &Value) -> Value {
    match object.at("/spec/suspend") {
        Some(Value::Bool(true)) => "True",
        Some(Value::Bool(false)) => "False",
        _ => "<unset>",
    }
    .into()
}

pub(super) fn cron_last_schedule(object: &Value, now: Timestamp) -> Value {
    let last = object.at("/status/lastScheduleTime");
    if last.is_none() { "<none>".into() } else { since(last, now).into() }
}

pub(super) fn csr_condition(object: &Value) -> Value {
    let has = |ty: &str| list(object, "/status/conditions").iter().any(|c| text(c, "/type") == ty);
    let mut status = match () {
        () if has("Denied") => "Denied",
        () if has("Approved") => "Approved",
        () => "Pending",
    }
    .to_owned();
    if has("Failed") {
        status.push_str(",Failed");
    }
    if !text(object, "/status/certificate").is_empty() {
        status.push_str(",Issued");
    }
    status.into()
}

pub(super) fn subjects(object: &Value, kind: &str) -> Value {
    let subjects = list(object, "/subjects").iter().filter(|s| text(s, "/kind") == kind);
    let name = |s: &Value| match kind {
        "ServiceAccount" => format!("{}/{}", text(s, "/namespace"), text(s, "/name")),
        _ => text(s, "/name").to_owned(),
    };
    join(subjects.map(name), ", ").into()
}
