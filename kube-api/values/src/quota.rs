//! `ResourceQuota` usage of an object, and quota scope matching.

mod extended;
mod scope;
#[cfg(test)]
mod tests;

use serde_json::Value;

use crate::json::{items, text};
use crate::quantity::Quantity;
use crate::totals::{Amounts, held};

pub use extended::{ExtendedResourceClasses, may_be_extended_resource, pod_of_extended_claim};
pub use scope::is_about;

const STORAGE_CLASS_INFIX: &str = ".storageclass.storage.k8s.io/";
const DEVICE_CLASS_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// Resources whose object count also has a legacy quota name without the `count/` prefix.
const LEGACY_COUNTED_RESOURCES: [&str; 4] =
    ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];
/// The number of devices charged to a quota for a device request with `allocationMode: All`, which is the
/// most that such a request can be allocated.
const MAX_DEVICES_PER_REQUEST: i64 = 32;

/// The quota resource name for the object count of a kind.
pub fn count(group: &str, plural: &str) -> String {
    if group.is_empty() { format!("count/{plural}") } else { format!("count/{plural}.{group}") }
}

/// The group and plural of the resource that is charged to this quota resource name. Both are empty if nothing is
/// charged, as for an extended resource without the prefix `requests.`.
pub fn kind_of(name: &str) -> (&str, &str) {
    if let Some(counted) = name.strip_prefix("count/") {
        let (plural, group) = counted.split_once('.').unwrap_or((counted, ""));
        return (group, plural);
    }
    match name {
        "services" | "services.loadbalancers" | "services.nodeports" => ("", "services"),
        "persistentvolumeclaims" | "requests.storage" => ("", "persistentvolumeclaims"),
        name if name.contains(STORAGE_CLASS_INFIX) => ("", "persistentvolumeclaims"),
        name if name.ends_with(DEVICE_CLASS_SUFFIX) => ("resource.k8s.io", "resourceclaims"),
        name if LEGACY_COUNTED_RESOURCES.contains(&name) => ("", name),
        name if is_compute_resource(name) => ("", "pods"),
        _ => ("", ""),
    }
}

/// Whether pods are charged to a quota resource name that no other kind claims. An extended resource, whose name
/// has a slash, is charged only with the prefix `requests.`.
fn is_compute_resource(name: &str) -> bool {
    !name.contains('/') || name.starts_with("requests.")
}

/// An object's quota usage. A terminated pod is charged only to the object count.
pub fn usage(group: &str, plural: &str, object: &Value) -> Amounts {
    let one = Quantity::from(1);
    let mut usage = Amounts::from([(count(group, plural), one)]);
    match (group, plural) {
        ("", "pods") if matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) => {}
        ("", "pods") => add_pod_usage(object, &mut usage),
        ("", "services") => add_service_usage(&object["spec"], &mut usage),
        ("", "persistentvolumeclaims") => add_pvc_usage(object, &mut usage),
        ("resource.k8s.io", "resourceclaims") => add_resource_claim_usage(object, &mut usage),
        ("", plural) if LEGACY_COUNTED_RESOURCES.contains(&plural) => {
            usage.insert(plural.to_owned(), one);
        }
        _ => {}
    }
    usage
}

fn add_pod_usage(pod: &Value, usage: &mut Amounts) {
    usage.insert("pods".to_owned(), Quantity::from(1));
    for (name, amount) in held(pod, "requests") {
        let is_basic = matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage");
        usage.insert(format!("requests.{name}"), amount);
        if is_basic || name.starts_with("hugepages-") {
            usage.insert(name, amount);
        }
    }
    for (name, amount) in held(pod, "limits") {
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            usage.insert(format!("limits.{name}"), amount);
        }
    }
}

fn add_service_usage(spec: &Value, usage: &mut Amounts) {
    let ports = items(&spec["ports"]);
    let node_ports = match spec["type"].as_str() {
        // Without `allocateLoadBalancerNodePorts`, only explicitly requested NodePorts count towards the quota.
        Some("LoadBalancer") if spec["allocateLoadBalancerNodePorts"] == false => {
            ports.iter().filter(|port| port["nodePort"].as_i64().is_some_and(|port| port != 0)).count()
        }
        Some("LoadBalancer" | "NodePort") => ports.len(),
        _ => 0,
    };
    let node_ports = i64::try_from(node_ports).unwrap_or(i64::MAX);
    let load_balancers = if spec["type"] == "LoadBalancer" { 1 } else { 0 };

    usage.insert("services".to_owned(), Quantity::from(1));
    usage.insert("services.loadbalancers".to_owned(), Quantity::from(load_balancers));
    usage.insert("services.nodeports".to_owned(), Quantity::from(node_ports));
}

fn add_pvc_usage(claim: &Value, usage: &mut Amounts) {
    let beta_annotation = &claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"];
    let class = beta_annotation.as_str().unwrap_or(text(&claim["spec"]["storageClassName"]));

    add_storage_usage(class, "persistentvolumeclaims", Quantity::from(1), usage);
    if let Some(size) = charged_storage(claim) {
        add_storage_usage(class, "requests.storage", size, usage);
    }
}

/// Charges an amount to the namespace's total, and to that of the StorageClass unless `class` is empty.
fn add_storage_usage(class: &str, name: &str, amount: Quantity, usage: &mut Amounts) {
    usage.insert(name.to_owned(), amount);
    if !class.is_empty() {
        usage.insert(format!("{class}{STORAGE_CLASS_INFIX}{name}"), amount);
    }
}

/// Returns the storage that a PVC is charged for, rounded up to whole bytes.
fn charged_storage(claim: &Value) -> Option<Quantity> {
    let mut size = storage(&claim["spec"]["resources"]["requests"])?;
    // A PVC whose expansion was rolled back is still charged for its `allocatedResources`.
    if let Some(allocated) = storage(&claim["status"]["allocatedResources"]) {
        size = allocated.max(size);
    }
    if size.is_fractional() {
        size = Quantity::from(size.value());
    }
    Some(size)
}

fn storage(resources: &Value) -> Option<Quantity> {
    resources["storage"].as_str()?.parse().ok()
}

fn add_resource_claim_usage(claim: &Value, usage: &mut Amounts) {
    for request in items(&claim["spec"]["devices"]["requests"]) {
        // Of the `firstAvailable` alternatives, the largest count per device class is charged.
        let mut counts = Amounts::new();
        for alternative in items(&request["firstAvailable"]).iter().chain([&request["exactly"]]) {
            let Some(class) = alternative["deviceClassName"].as_str() else { continue };
            let devices = if alternative["allocationMode"] == "All" {
                MAX_DEVICES_PER_REQUEST
            } else {
                alternative["count"].as_i64().unwrap_or(1)
            };

            let largest = counts.entry(format!("{class}{DEVICE_CLASS_SUFFIX}")).or_insert(Quantity::from(0));
            *largest = Quantity::max(*largest, Quantity::from(devices));
        }
        crate::totals::add(usage, &counts);
    }
}
