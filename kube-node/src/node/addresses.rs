//! Patches the addresses of a dual-stack node. A strategic merge patch merges addresses by `type`, and would
//! keep only one of the two `InternalIP` entries.

use k8s_openapi::api::core::v1::NodeStatus;
use serde_json::{Value, json};

pub(super) fn is_dual_stack(status: &NodeStatus) -> bool {
    status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP").count() > 1
}

/// Builds a patch list that replaces the `live` addresses. Addresses of other types, such as a cloud
/// provider's `ExternalIP`, are kept.
pub(super) fn replacement_patch(own: &NodeStatus, live: &NodeStatus) -> Value {
    let own = own.addresses.as_deref().unwrap_or_default();
    let others =
        live.addresses.iter().flatten().filter(|other| own.iter().all(|own| own.type_ != other.type_));

    let mut list: Vec<Value> = own.iter().chain(others).map(|address| json!(address)).collect();
    list.push(json!({"$patch": "replace"}));
    Value::Array(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dual_stack_patch_replaces_internal_ips_and_keeps_external_ip() {
        let at = |kind: &str, address: &str| json!({"type": kind, "address": address});
        let status = |addresses: Value| serde_json::from_value(json!({"addresses": addresses})).unwrap();
        let ipv4 = at("InternalIP", "192.0.2.1");
        let ipv6 = at("InternalIP", "fd00::1");
        let external = at("ExternalIP", "203.0.113.1");
        let own = status(json!([ipv4, ipv6]));
        let live = status(json!([external, at("InternalIP", "192.0.2.9")]));
        assert!(is_dual_stack(&own) && !is_dual_stack(&live));
        assert_eq!(replacement_patch(&own, &live), json!([ipv4, ipv6, external, {"$patch": "replace"}]));
    }
}
