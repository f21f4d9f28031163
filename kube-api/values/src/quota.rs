//! `ResourceQuota` usage of an object, and quota scope matching.

mod scope;
#[cfg(test)]
mod tests;

use serde_json::Value;

use crate::quantity::Quantity;
use crate::totals::{Amounts, held};

pub use scope::is_about;

const BY_STORAGE_CLASS: &str = ".storageclass.storage.k8s.io/";
const BY_DEVICE_CLASS: &str = ".deviceclass.resource.k8s.io/devices";
/// Kinds that could be counted by their names before all kinds could.
const COUNTED: [&str; 4] = ["configmaps", "replicationcontrollers", "resourcequotas", "secrets"];
/// The most devices that a request for all of them gets.
const ALL_DEVICES: i64 = 32;

/// The quota resource name for the object count of a kind.
pub fn count(group: &str, plural: &str) -> String {
    if group.is_empty() { format!("count/{plural}") } else { format!("count/{plural}.{group}") }
}

/// The group and plural of the resource that is charged to this quota resource name.
pub fn kind_of(name: &str) -> (&str, &str) {
    if let Some(counted) = name.strip_prefix("count/") {
        let (plural, group) = counted.split_once('.').unwrap_or((counted, ""));
        return (group, plural);
    }
    match name {
        "services" | "services.loadbalancers" | "services.nodeports" => ("", "services"),
        "persistentvolumeclaims" | "requests.storage" => ("", "persistentvolumeclaims"),
        name if name.contains(BY_STORAGE_CLASS) => ("", "persistentvolumeclaims"),
        name if name.ends_with(BY_DEVICE_CLASS) => ("resource.k8s.io", "resourceclaims"),
        name if COUNTED.contains(&name) => ("", name),
        _ => ("", "pods"),
    }
}

/// An object's quota usage. A terminated pod is charged only to the object count.
pub fn usage(group: &str, plural: &str, object: &Value) -> Amounts {
    let one = Quantity::from(1);
    let mut usage = Amounts::from([(count(group, plural), one)]);
    match (group, plural) {
        ("", "pods") if matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) => {}
        ("", "pods") => pod(object, &mut usage),
        ("", "services") => service(&object["spec"], &mut usage),
        ("", "persistentvolumeclaims") => claim(object, &mut usage),
        ("resource.k8s.io", "resourceclaims") => devices(object, &mut usage),
        ("", plural) if COUNTED.contains(&plural) => _ = usage.insert(plural.to_owned(), one),
        _ => {}
    }
    usage
}

fn pod(pod: &Value, usage: &mut Amounts) {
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

fn service(spec: &Value, usage: &mut Amounts) {
    let ports = || spec["ports"].as_array().into_iter().flatten();
    let balanced = spec["type"] == "LoadBalancer";
    let node_ports = match spec["type"].as_str() {
        // Only the ports that somebody asked for.
        Some("LoadBalancer") if spec["allocateLoadBalancerNodePorts"] == false => {
            ports().filter(|port| port["nodePort"].as_i64().is_some_and(|port| port != 0)).count()
        }
        Some("LoadBalancer" | "NodePort") => ports().count(),
        _ => 0,
    };
    usage.insert("services".to_owned(), Quantity::from(1));
    usage.insert("services.loadbalancers".to_owned(), Quantity::from(i64::from(balanced)));
    let node_ports = i64::try_from(node_ports).unwrap_or(i64::MAX);
    usage.insert("services.nodeports".to_owned(), Quantity::from(node_ports));
}

fn claim(object: &Value, usage: &mut Amounts) {
    let size = |list: &Value| list["storage"].as_str().and_then(|text| text.parse::<Quantity>().ok());
    let (spec, status) = (&object["spec"], &object["status"]);
    let wanted = size(&spec["resources"]["requests"]);
    // A claim that was to grow and shall not any more still holds what it was given.
    let held = wanted.map(|wanted| size(&status["allocatedResources"]).map_or(wanted, |had| had.max(wanted)));
    let whole = |size: Quantity| if size.is_fractional() { Quantity::from(size.value()) } else { size };
    let earlier = &object["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"];
    let class = earlier.as_str().or_else(|| spec["storageClassName"].as_str()).unwrap_or_default();
    let taken = [("persistentvolumeclaims", Some(Quantity::from(1))), ("requests.storage", held.map(whole))];
    for (name, amount) in taken.into_iter().filter_map(|(name, amount)| Some((name, amount?))) {
        usage.insert(name.to_owned(), amount);
        if !class.is_empty() {
            usage.insert(format!("{class}{BY_STORAGE_CLASS}{name}"), amount);
        }
    }
}

fn devices(claim: &Value, usage: &mut Amounts) {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    for request in list(&claim["spec"]["devices"]["requests"]) {
        let mut most = Amounts::new();
        // Of alternatives the one that takes the most counts.
        for one in list(&request["firstAvailable"]).iter().chain([&request["exactly"]]) {
            let Some(class) = one["deviceClassName"].as_str() else { continue };
            let all = one["allocationMode"] == "All";
            let number = if all { ALL_DEVICES } else { one["count"].as_i64().unwrap_or(1) };
            let most = most.entry(format!("{class}{BY_DEVICE_CLASS}")).or_insert(Quantity::from(0));
            *most = (*most).max(Quantity::from(number));
        }
        crate::totals::add(usage, &most);
    }
}
