//! Shares the Node's addresses with an external cloud provider. Does no I/O.

use k8s_openapi::api::core::v1::{Node, NodeAddress, NodeStatus};
use serde_json::{Value, json};

use crate::config::Config;

/// A node has an external cloud provider if it registers with this taint.
const UNINITIALIZED_TAINT: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Tells the provider which of the instance's addresses the node uses.
const NODE_IP_ANNOTATION: &str = "alpha.kubernetes.io/provided-node-ip";

fn has_provider(config: &Config) -> bool {
    config.taints.iter().any(|taint| taint.key == UNINITIALIZED_TAINT)
}

/// Returns the annotation's value. A provider does not initialize a node that names an IP unknown to it, so neither
/// a detected IP nor the default one is named.
fn provided_ips(config: &Config) -> Option<String> {
    let is_chosen = !config.node_ips_detected && config.node_ips.iter().all(|ip| !ip.is_loopback());
    if !has_provider(config) || !is_chosen {
        return None;
    }

    let ips: Vec<String> = config.node_ips.iter().map(ToString::to_string).collect();
    Some(ips.join(","))
}

/// Annotates a new Node, which the provider may initialize before its first status update.
pub(super) fn annotate(config: &Config, node: &mut Node) {
    if let Some(ips) = provided_ips(config) {
        node.metadata.annotations.get_or_insert_default().insert(NODE_IP_ANNOTATION.to_owned(), ips);
    }
}

/// Keeps the provider's addresses if the node's own IPs come first. Upstream keeps any, but the pod network
/// and the serving certificate depend on those IPs.
pub(super) fn keep_addresses(config: &Config, old: &NodeStatus, status: &mut NodeStatus) {
    if has_provider(config) && internal_ips(old).starts_with(&internal_ips(status)) {
        status.addresses.clone_from(&old.addresses);
    }
}

fn internal_ips(status: &NodeStatus) -> Vec<&NodeAddress> {
    status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP").collect()
}

/// Sets or removes the annotation, and omits unchanged addresses, which the provider may have updated meanwhile.
pub(super) fn adjust_patch(config: &Config, old: &NodeStatus, status: &NodeStatus, patch: &mut Value) {
    if !has_provider(config) {
        return;
    }

    patch["metadata"]["annotations"][NODE_IP_ANNOTATION] = json!(provided_ips(config));
    if let Some(fields) = patch["status"].as_object_mut()
        && old.addresses == status.addresses
    {
        fields.remove("addresses");
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Taint;

    use super::*;

    fn config(ip: &str) -> Config {
        let taint = Taint { key: UNINITIALIZED_TAINT.into(), ..Taint::default() };
        Config { node_ips: vec![ip.parse().unwrap()], taints: vec![taint], ..Config::default() }
    }

    fn status(ips: &[&str]) -> NodeStatus {
        let addresses =
            ips.iter().map(|ip| NodeAddress { address: (*ip).into(), type_: "InternalIP".into() });
        NodeStatus { addresses: Some(addresses.collect()), ..NodeStatus::default() }
    }

    #[test]
    fn cloud_provider_is_told_only_configured_ips() {
        for (ip, node_ips_detected, expected) in [
            ("192.0.2.1", false, json!("192.0.2.1")),
            ("192.0.2.1", true, Value::Null),
            ("127.0.0.1", false, Value::Null),
        ] {
            let config = Config { node_ips_detected, ..config(ip) };
            let mut node = Node::default();
            annotate(&config, &mut node);
            assert_eq!(json!(node.metadata.annotations)[NODE_IP_ANNOTATION], expected);

            let mut patch = json!({});
            adjust_patch(&config, &status(&[]), &status(&[ip]), &mut patch);
            assert_eq!(patch["metadata"]["annotations"].get(NODE_IP_ANNOTATION), Some(&expected));
        }
    }

    #[test]
    fn cloud_provider_addresses_stay_only_if_own_ip_is_first() {
        let own = "192.0.2.1";
        let other = "192.0.2.9";

        for (live, expected) in [([own, other], &[own, other][..]), ([other, own], &[own][..])] {
            let mut reported = status(&[own]);
            keep_addresses(&config(own), &status(&live), &mut reported);
            assert_eq!(reported, status(expected));
        }
    }
}
