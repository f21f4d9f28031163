//! Shares the Node's addresses with an external cloud provider. Does no I/O.

use k8s_openapi::api::core::v1::NodeStatus;
use serde_json::{Value, json};

use crate::config::Config;

/// A node has an external cloud provider if it registers with this taint.
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Tells the provider which of the instance's addresses the node uses.
const NODE_IP_ANNOTATION: &str = "alpha.kubernetes.io/provided-node-ip";

fn has_provider(config: &Config) -> bool {
    config.taints.iter().any(|taint| taint.key == UNINITIALIZED_TAINT)
}

/// Keeps the provider's addresses if they include the node's own IPs. Upstream keeps any, but the pod network
/// and the serving certificate depend on those IPs.
pub(super) fn keep_addresses(config: &Config, old: &NodeStatus, status: &mut NodeStatus) {
    let Some(live) = old.addresses.as_ref().filter(|_| has_provider(config)) else { return };

    if status.addresses.iter().flatten().all(|own| own.type_ == "Hostname" || live.contains(own)) {
        status.addresses = Some(live.clone());
    }
}

/// Adds the node's IPs for the provider, and omits unchanged addresses, which it may have updated meanwhile.
pub(super) fn adjust_patch(config: &Config, old: &NodeStatus, status: &NodeStatus, patch: &mut Value) {
    if !has_provider(config) {
        return;
    }

    if !config.node_ips.is_empty() {
        let ips = Vec::from_iter(config.node_ips.iter().map(ToString::to_string));
        patch["metadata"]["annotations"][NODE_IP_ANNOTATION] = json!(ips.join(","));
    }
    if let Some(fields) = patch["status"].as_object_mut().filter(|_| old.addresses == status.addresses) {
        fields.remove("addresses");
    }
}
