//! The rules for Services. Allocated values are kept when an update omits them, and dropped when the new type
//! no longer needs them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::pod::items;
use super::{BuiltinRules, list, object_at, set_default, text, warnings};
use crate::kinds::service_needs;

pub(super) fn rules() -> BuiltinRules {
    BuiltinRules {
        set_defaults: default,
        on_create: prepare_create,
        on_update: prepare_update,
        warnings: warnings::service,
        ..BuiltinRules::NONE
    }
}

fn default(service: &mut Value) {
    if service.get("spec").is_some_and(service_needs::is_load_balancer) {
        default_ip_modes(service);
    }

    let Some(spec) = service.get_mut("spec") else { return };
    for port in items(spec, "ports") {
        if let Value::Object(port) = port
            && port.get("targetPort").is_none_or(|target| target.is_null() || target == "" || target == 0)
            && let Some(number) = port.get("port").cloned()
        {
            port.insert("targetPort".to_owned(), number);
        }
    }

    let is_external = service_needs::needs_external_traffic_policy(spec);
    let has_no_affinity = text(spec, "/sessionAffinity") == "None";
    let is_external_name = !service_needs::needs_cluster_ip(spec);
    let Value::Object(spec) = spec else { return };
    if is_external {
        set_default(spec, "externalTrafficPolicy", "Cluster");
    }
    if has_no_affinity {
        spec.remove("sessionAffinityConfig");
    }
    if is_external_name {
        spec.remove("internalTrafficPolicy");
    }
}

/// Defaults the `ipMode` of each load balancer ingress point that has an IP.
fn default_ip_modes(service: &mut Value) {
    let Some(Value::Array(points)) = service.pointer_mut("/status/loadBalancer/ingress") else { return };
    for ingress in points {
        if !text(ingress, "/ip").is_empty()
            && let Value::Object(ingress) = ingress
        {
            set_default(ingress, "ipMode", "VIP");
        }
    }
}

/// Resets a new Service's load balancer status, and copies `clusterIP` to `clusterIPs` for older clients.
/// Allocation happens later.
fn prepare_create(service: &mut Value) {
    if let Value::Object(map) = &mut *service {
        map.insert("status".to_owned(), json!({"loadBalancer": {}}));
    }

    let Some(spec) = object_at(service, &["spec"]) else { return };
    if is_absent(spec, "clusterIPs")
        && let Some(address) = non_zero(spec.get("clusterIP")).cloned()
    {
        spec.insert("clusterIPs".to_owned(), json!([address]));
    }
}

fn non_zero(value: Option<&Value>) -> Option<&Value> {
    value.filter(|value| !is_zero_value(value))
}

/// Whether a value is `null` or a zero value, which counts as unset.
fn is_zero_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Number(number) => number.as_i64() == Some(0),
        _ => false,
    }
}

fn is_absent(map: &Map<String, Value>, key: &str) -> bool {
    map.get(key).is_none_or(is_zero_value)
}

fn is_unchanged(new_spec: &Map<String, Value>, old_spec: &Value, key: &str) -> bool {
    non_zero(new_spec.get(key)) == non_zero(old_spec.get(key))
}

fn prepare_update(new: &mut Value, old: &Value) {
    let old_spec = old.get("spec").unwrap_or(&Value::Null);
    let Some(spec) = new.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    keep_allocated_values(spec, old_spec);
    drop_type_dependent_fields(spec, old_spec);
    if !service_needs::is_load_balancer(spec)
        && let Some(status) = object_at(new, &["status"])
    {
        status.insert("loadBalancer".to_owned(), json!({}));
    }
}

/// Copies the allocated IPs and ports that an update omits from the old spec, so that the same manifest can
/// be applied again.
fn keep_allocated_values(new_spec: &mut Value, old_spec: &Value) {
    let both = |predicate: ServiceSpecPredicate| predicate(new_spec) && predicate(old_spec);
    let keeps_cluster_ip = both(service_needs::needs_cluster_ip);
    let keeps_health_check_port = both(service_needs::needs_health_check_node_port);
    if both(service_needs::allocates_node_ports) {
        keep_node_ports(new_spec, old_spec);
    }

    let Value::Object(new_spec) = new_spec else { return };
    if keeps_cluster_ip {
        keep_if_absent(new_spec, old_spec, "clusterIP");
        keep_if_absent(new_spec, old_spec, "clusterIPs");
    }
    if keeps_health_check_port {
        keep_if_absent(new_spec, old_spec, "healthCheckNodePort");
    }

    // An older client changes only `clusterIP`, so update `clusterIPs` to match.
    if !is_unchanged(new_spec, old_spec, "clusterIP") && is_unchanged(new_spec, old_spec, "clusterIPs") {
        match non_zero(new_spec.get("clusterIP")).cloned() {
            Some(address) => new_spec.insert("clusterIPs".to_owned(), json!([address])),
            None => new_spec.remove("clusterIPs"),
        };
    }
}

fn keep_if_absent(new_spec: &mut Map<String, Value>, old_spec: &Value, key: &str) {
    if is_absent(new_spec, key)
        && let Some(value) = old_spec.get(key)
    {
        new_spec.insert(key.to_owned(), value.clone());
    }
}

/// Copies omitted node ports from the old ports with the same name, unless another port already uses the number.
fn keep_node_ports(new_spec: &mut Value, old_spec: &Value) {
    let used = node_ports(new_spec);
    let old_by_name: BTreeMap<&str, u64> = list(old_spec, "/ports")
        .iter()
        .filter_map(|port| Some((text(port, "/name"), node_port(port)?)))
        .collect();

    for port in items(new_spec, "ports") {
        if node_port(port).is_none()
            && let Some(&number) = old_by_name.get(text(port, "/name"))
            && !used.contains(&number)
        {
            port["nodePort"] = number.into();
        }
    }
}

fn node_port(port: &Value) -> Option<u64> {
    port["nodePort"].as_u64().filter(|number| *number != 0)
}

fn node_ports(spec: &Value) -> BTreeSet<u64> {
    list(spec, "/ports").iter().filter_map(node_port).collect()
}

/// A predicate on a Service spec: whether the Service needs a field.
type ServiceSpecPredicate = fn(&Value) -> bool;

/// The fields that only some Service types have, grouped by how they are kept or dropped together.
const TYPE_DEPENDENT_FIELDS: [(ServiceSpecPredicate, &[&str]); 7] = [
    (service_needs::needs_cluster_ip, &["clusterIP", "clusterIPs"]),
    (service_needs::needs_cluster_ip, &["ipFamilies"]),
    (service_needs::needs_cluster_ip, &["ipFamilyPolicy"]),
    (service_needs::needs_health_check_node_port, &["healthCheckNodePort"]),
    (service_needs::is_load_balancer, &["allocateLoadBalancerNodePorts"]),
    (service_needs::is_load_balancer, &["loadBalancerClass"]),
    (service_needs::needs_external_traffic_policy, &["externalTrafficPolicy"]),
];

/// Drops the fields that the old type needed and the new type does not. A field that the client changed is
/// kept, for validation to reject.
fn drop_type_dependent_fields(new_spec: &mut Value, old_spec: &Value) {
    for (needed, fields) in TYPE_DEPENDENT_FIELDS {
        if !needed(old_spec) || needed(new_spec) {
            continue;
        }
        let Value::Object(new_spec) = new_spec else { return };
        if fields.iter().all(|field| is_unchanged(new_spec, old_spec, field)) {
            new_spec.retain(|key, _| !fields.contains(&key.as_str()));
        }
    }

    if service_needs::needs_node_ports(old_spec)
        && !service_needs::needs_node_ports(new_spec)
        && node_ports(new_spec).is_subset(&node_ports(old_spec))
    {
        for port in items(new_spec, "ports").filter_map(Value::as_object_mut) {
            port.remove("nodePort");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_balancer_spec() -> Value {
        json!({
            "type": "LoadBalancer", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "SingleStack", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30001,
            "internalTrafficPolicy": "Cluster", "allocateLoadBalancerNodePorts": true, "loadBalancerClass": "a/b",
            "ports": [{"name": "a", "port": 80, "targetPort": 80, "nodePort": 30002}],
        })
    }

    /// Applies `edit` to a LoadBalancer Service's spec as an update, and returns the resulting spec.
    fn updated(edit: impl Fn(&mut Value)) -> Value {
        let mut old = json!({"spec": load_balancer_spec(), "status": {"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}}});
        default(&mut old);
        assert_eq!(old["status"]["loadBalancer"]["ingress"][0]["ipMode"], "VIP");
        let mut new = old.clone();
        edit(&mut new["spec"]);
        default(&mut new);
        prepare_update(&mut new, &old);
        assert_eq!(new["status"] == old["status"], new["spec"]["type"] == "LoadBalancer");
        new["spec"].take()
    }

    fn keys(spec: &Value) -> Vec<&str> {
        spec.as_object().unwrap().keys().map(String::as_str).collect()
    }

    #[test]
    fn service_type_change_drops_dependent_fields() {
        let kept = [
            "clusterIP",
            "clusterIPs",
            "internalTrafficPolicy",
            "ipFamilies",
            "ipFamilyPolicy",
            "ports",
            "type",
        ];
        let spec = updated(|spec| spec["type"] = "ClusterIP".into());
        assert_eq!(keys(&spec), kept);
        assert_eq!(spec["ports"], json!([{"name": "a", "port": 80, "targetPort": 80}]));
        let spec = updated(|spec| spec["type"] = "NodePort".into());
        assert_eq!(spec["ports"][0]["nodePort"], 30002);
        assert_eq!(
            (&spec["externalTrafficPolicy"], spec.get("healthCheckNodePort")),
            (&json!("Local"), None)
        );
        let spec = updated(|spec| {
            spec["type"] = "ExternalName".into();
            spec["externalName"] = "a.b".into();
        });
        assert_eq!(keys(&spec), ["externalName", "ports", "type"]);
    }

    #[test]
    fn service_update_keeps_omitted_ips_and_ports_and_explicit_changes() {
        let spec = updated(
            |spec| *spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"name": "a", "port": 81}]}),
        );
        assert_eq!((&spec["clusterIP"], &spec["healthCheckNodePort"]), (&json!("10.0.0.1"), &json!(30001)));
        assert_eq!(spec["ports"][0]["nodePort"], 30002);
        let spec = updated(|spec| {
            spec["type"] = "ClusterIP".into();
            spec["ports"][0]["nodePort"] = 30003.into();
        });
        assert_eq!(spec["ports"][0]["nodePort"], 30003);
        let spec = updated(|spec| spec["clusterIP"] = "10.0.0.2".into());
        assert_eq!(spec["clusterIPs"], json!(["10.0.0.2"]));
    }
}
