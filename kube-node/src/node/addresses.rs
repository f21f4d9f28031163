//! A dual-stack node's addresses in a status patch. A strategic merge goes by their `type`, and would keep one `InternalIP` of the two.

use k8s_openapi::api::core::v1::NodeStatus;
use serde_json::{Value, json};

pub(super) fn is_dual_stack(status: &NodeStatus) -> bool {
    status.addresses.iter().flatten().filter(|address| address.type_ == "InternalIP").count() > 1
}

/// The list that replaces the `live` one. Addresses of other types, such as a cloud's `ExternalIP`, stay.
pub(super) fn replacing(own: &NodeStatus, live: &NodeStatus) -> Value {
    let own = own.addresses.as_deref().unwrap_or_default();
    let others =
        live.addresses.iter().flatten().filter(|other| own.iter().all(|own| own.type_ != other.type_));
    own.iter().chain(others).map(|address| json!(address)).chain([json!({"$patch": "replace"})]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_internal_ips_replace_the_old_one_and_a_clouds_address_stays() {
        let at = |kind: &str, address: &str| json!({"type": kind, "address": address});
        let status = |addresses: Value| serde_json::from_value(json!({"addresses": addresses})).unwrap();
        let (four, six, external) =
            (at("InternalIP", "192.0.2.1"), at("InternalIP", "fd00::1"), at("ExternalIP", "203.0.113.1"));
        let (own, live) =
            (status(json!([four, six])), status(json!([external, at("InternalIP", "192.0.2.9")])));
        assert!(is_dual_stack(&own) && !is_dual_stack(&live));
        assert_eq!(replacing(&own, &live), json!([four, six, external, {"$patch": "replace"}]));
    }
}
