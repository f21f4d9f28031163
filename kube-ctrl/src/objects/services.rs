//! Reads the load balancer status of a Service.

use k8s_openapi::api::core::v1::Service;

/// The Service condition that says whether nodes serve the load balancer at their own addresses, and why some do not.
pub const ON_NODES_CONDITION: &str = "cluster.local/LoadBalancerOnNodes";

/// Whether the addresses in a Service's status are those of nodes.
pub(crate) fn is_on_nodes(service: &Service) -> bool {
    let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == ON_NODES_CONDITION)
}
