//! Predicates for what a Service needs, depending on its type. Each function takes the Service's `spec`.

use serde_json::Value;

fn text<'v>(spec: &'v Value, key: &str) -> &'v str {
    spec.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// Whether the Service needs `clusterIPs`, which may be `None`. True for all types but `ExternalName`.
pub fn needs_cluster_ip(spec: &Value) -> bool {
    text(spec, "type") != "ExternalName"
}

/// Whether the Service has the type `LoadBalancer`.
pub(crate) fn is_load_balancer(spec: &Value) -> bool {
    text(spec, "type") == "LoadBalancer"
}

/// Whether the Service can have node ports, specified or allocated.
pub fn needs_node_ports(spec: &Value) -> bool {
    text(spec, "type") == "NodePort" || is_load_balancer(spec)
}

/// Whether the Service is allocated node ports automatically.
pub fn allocates_node_ports(spec: &Value) -> bool {
    needs_node_ports(spec)
        && !(is_load_balancer(spec) && spec.get("allocateLoadBalancerNodePorts") == Some(&Value::Bool(false)))
}

/// Whether the Service is externally accessible, and so needs an `externalTrafficPolicy`.
pub(crate) fn needs_external_traffic_policy(spec: &Value) -> bool {
    needs_node_ports(spec) || (text(spec, "type") == "ClusterIP" && has_external_ips(spec))
}

fn has_external_ips(spec: &Value) -> bool {
    spec["externalIPs"].as_array().is_some_and(|list| !list.is_empty())
}

/// Whether the Service needs a `healthCheckNodePort`, through which a load balancer finds the nodes with
/// local endpoints.
pub fn needs_health_check_node_port(spec: &Value) -> bool {
    is_load_balancer(spec) && text(spec, "externalTrafficPolicy") == "Local"
}
