//! Services: what the server filled in stays when an update leaves it out, and goes with the type that needed it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::{Rules, list, object_at, text, warnings};
use crate::kinds::needs;

pub(super) fn rules() -> Rules {
    Rules { default, create, update, warnings: warnings::service, ..Rules::NONE }
}

fn default(service: &mut Value) {
    for port in service.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
        let number = port.get("port").cloned();
        if let (Value::Object(port), Some(number)) = (port, number)
            && port.get("targetPort").is_none_or(|t| t.is_null() || t == "" || t == 0)
        {
            port.insert("targetPort".to_owned(), number);
        }
    }
    if service.get("spec").is_some_and(needs::balancer) {
        let ingress = service.pointer_mut("/status/loadBalancer/ingress").and_then(Value::as_array_mut);
        for ingress in ingress.into_iter().flatten().filter(|ingress| !text(ingress, "/ip").is_empty()) {
            if let Value::Object(ingress) = ingress {
                super::fill(ingress, "ipMode", "VIP");
            }
        }
    }
    let Some(spec) = service.get_mut("spec") else { return };
    let (external, unaffine) = (needs::external_policy(spec), text(spec, "/sessionAffinity") == "None");
    let named = !needs::address(spec);
    let Value::Object(spec) = spec else { return };
    if external {
        super::fill(spec, "externalTrafficPolicy", "Cluster");
    }
    if unaffine {
        spec.remove("sessionAffinityConfig");
    }
    if named {
        spec.remove("internalTrafficPolicy");
    }
}

/// A new service has no load balancer yet. Whoever knows only `clusterIP` gives that; the rest is allocated afterwards.
fn create(service: &mut Value) {
    if let Value::Object(map) = &mut *service {
        map.insert("status".to_owned(), json!({"loadBalancer": {}}));
    }
    let Some(spec) = object_at(service, &["spec"]) else { return };
    let address = spec.get("clusterIP").filter(|address| !is_nothing(address)).cloned();
    if let (Some(address), true) = (address, is_absent(spec, "clusterIPs")) {
        spec.insert("clusterIPs".to_owned(), json!([address]));
    }
}

/// What is the same as absent.
fn is_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Number(number) => number.as_i64() == Some(0),
        _ => false,
    }
}

fn is_absent(map: &Map<String, Value>, key: &str) -> bool {
    map.get(key).is_none_or(is_nothing)
}

fn same(now: &Map<String, Value>, then: &Value, key: &str) -> bool {
    let given = |value: Option<&Value>| value.filter(|value| !is_nothing(value)).cloned();
    given(now.get(key)) == given(then.get(key))
}

fn update(new: &mut Value, old: &Value) {
    let then = old.get("spec").unwrap_or(&Value::Null);
    let Some(spec) = new.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    keep(spec, then);
    drop_unneeded(spec, then);
    if !needs::balancer(spec)
        && let Some(status) = object_at(new, &["status"])
    {
        status.insert("loadBalancer".to_owned(), json!({}));
    }
}

/// Fills in what the server had filled in before, so that the same manifest can be sent again.
fn keep(now: &mut Value, then: &Value) {
    let both = |needed: fn(&Value) -> bool| needed(now) && needed(then);
    let fields: [(bool, &[&str]); 2] = [
        (both(needs::address), &["clusterIP", "clusterIPs"]),
        (both(needs::health_check), &["healthCheckNodePort"]),
    ];
    let ports = both(needs::free_node_ports);
    let Value::Object(now) = now else { return };
    for key in fields.into_iter().filter(|(kept, _)| *kept).flat_map(|(_, keys)| keys) {
        if let (true, Some(value)) = (is_absent(now, key), then.get(*key)) {
            now.insert((*key).to_owned(), value.clone());
        }
    }
    // Whoever knows only the one address changes that, and means both.
    if !same(now, then, "clusterIP") && same(now, then, "clusterIPs") {
        match now.get("clusterIP").filter(|address| !is_nothing(address)).cloned() {
            Some(address) => _ = now.insert("clusterIPs".to_owned(), json!([address])),
            None => _ = now.remove("clusterIPs"),
        }
    }
    if ports {
        keep_node_ports(now, then);
    }
}

/// Ports are known by their names; what another port has taken over is not given twice.
fn keep_node_ports(spec: &mut Map<String, Value>, then: &Value) {
    let node_port = |port: &Value| port.get("nodePort").and_then(Value::as_u64).filter(|port| *port != 0);
    let now = spec.get("ports").map(|ports| list(ports, "")).unwrap_or_default();
    let used: BTreeSet<u64> = now.iter().filter_map(node_port).collect();
    let before = list(then, "/ports").iter();
    let known: BTreeMap<&str, u64> =
        before.filter_map(|port| Some((text(port, "/name"), node_port(port)?))).collect();
    let ports = spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
    for port in ports.filter(|port| node_port(port).is_none()) {
        if let Some(known) = known.get(text(port, "/name")).filter(|known| !used.contains(*known)) {
            port["nodePort"] = (*known).into();
        }
    }
}

/// Whether what a spec describes needs something.
type Need = fn(&Value) -> bool;

/// Fields that only some types have, together as they are taken and given back.
const DEPENDENT: [(Need, &[&str]); 7] = [
    (needs::address, &["clusterIP", "clusterIPs"]),
    (needs::address, &["ipFamilies"]),
    (needs::address, &["ipFamilyPolicy"]),
    (needs::health_check, &["healthCheckNodePort"]),
    (needs::balancer, &["allocateLoadBalancerNodePorts"]),
    (needs::balancer, &["loadBalancerClass"]),
    (needs::external_policy, &["externalTrafficPolicy"]),
];

/// Takes out what the old type needed and the new one does not, as far as the client did not change it: then it means it,
/// and is told that it is wrong.
fn drop_unneeded(now: &mut Value, then: &Value) {
    for (needed, fields) in DEPENDENT {
        if !needed(then) || needed(now) {
            continue;
        }
        let Value::Object(now) = now else { return };
        if fields.iter().all(|field| same(now, then, field)) {
            now.retain(|key, _| !fields.contains(&key.as_str()));
        }
    }
    let ports = |spec: &Value| -> BTreeSet<u64> {
        let ports = list(spec, "/ports").iter().filter_map(|port| port.get("nodePort")?.as_u64());
        ports.filter(|port| *port != 0).collect()
    };
    if needs::node_ports(then) && !needs::node_ports(now) && ports(now).is_subset(&ports(then)) {
        let ports = now.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
        ports.filter_map(Value::as_object_mut).for_each(|port| _ = port.remove("nodePort"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn balancer() -> Value {
        json!({
            "type": "LoadBalancer", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"], "ipFamilies": ["IPv4"],
            "ipFamilyPolicy": "SingleStack", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30001,
            "internalTrafficPolicy": "Cluster", "allocateLoadBalancerNodePorts": true, "loadBalancerClass": "a/b",
            "ports": [{"name": "a", "port": 80, "targetPort": 80, "nodePort": 30002}],
        })
    }

    /// What an update makes of the specification that `edit` makes of the balancer's.
    fn updated(edit: impl Fn(&mut Value)) -> Value {
        let mut old =
            json!({"spec": balancer(), "status": {"loadBalancer": {"ingress": [{"ip": "1.2.3.4"}]}}});
        default(&mut old);
        assert_eq!(old["status"]["loadBalancer"]["ingress"][0]["ipMode"], "VIP");
        let mut new = old.clone();
        edit(&mut new["spec"]);
        default(&mut new);
        update(&mut new, &old);
        assert_eq!(new["status"] == old["status"], new["spec"]["type"] == "LoadBalancer");
        new["spec"].take()
    }

    fn keys(spec: &Value) -> Vec<&str> {
        spec.as_object().unwrap().keys().map(String::as_str).collect()
    }

    #[test]
    fn a_type_takes_along_what_only_it_needs() {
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
    fn what_is_left_out_stays_and_what_is_changed_is_meant() {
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
