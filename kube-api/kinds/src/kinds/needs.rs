//! What a service gets from the server, by its type. Each function takes the service's specification.

use serde_json::Value;

fn text<'v>(spec: &'v Value, key: &str) -> &'v str {
    spec.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// Addresses, or `None` in their place: all but names for something outside.
#[doc(hidden)]
pub fn address(spec: &Value) -> bool {
    text(spec, "type") != "ExternalName"
}

/// A load balancer.
pub(crate) fn balancer(spec: &Value) -> bool {
    text(spec, "type") == "LoadBalancer"
}

/// Ports of every node, which it may have chosen itself.
#[doc(hidden)]
pub fn node_ports(spec: &Value) -> bool {
    text(spec, "type") == "NodePort" || balancer(spec)
}

/// Ports of every node without asking for them.
#[doc(hidden)]
pub fn free_node_ports(spec: &Value) -> bool {
    node_ports(spec)
        && !(balancer(spec) && spec.get("allocateLoadBalancerNodePorts") == Some(&Value::Bool(false)))
}

/// A policy for traffic from outside.
pub(crate) fn external_policy(spec: &Value) -> bool {
    let own = || spec.get("externalIPs").and_then(Value::as_array).is_some_and(|list| !list.is_empty());
    node_ports(spec) || (text(spec, "type") == "ClusterIP" && own())
}

/// A port by which a load balancer finds out which nodes have pods.
#[doc(hidden)]
pub fn health_check(spec: &Value) -> bool {
    balancer(spec) && text(spec, "externalTrafficPolicy") == "Local"
}
