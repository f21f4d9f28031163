//! Reads the ClusterIP ranges from `ServiceCIDR` objects.

use ipnet::IpNet;
use kube_api_schema::object::is_deleting;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use crate::catalog::view::{StaticGroupResource, WatchedObjects};

const SERVICE_CIDRS: StaticGroupResource = ("networking.k8s.io", "servicecidrs");

/// The resources that define service CIDRs in addition to the configured ones.
pub(super) const RANGE_KINDS: &[StaticGroupResource] = &[SERVICE_CIDRS];

/// Returns the CIDRs of ready `ServiceCIDR`s. An object without a `Ready` condition counts as ready, so that
/// it works without a controller.
pub(super) fn usable_ranges(objects: &WatchedObjects) -> Vec<IpNet> {
    let ready = objects.list(SERVICE_CIDRS.0, SERVICE_CIDRS.1).filter(|range| is_ready(range));
    let texts = ready.filter_map(|range| range.at("/spec/cidrs")?.as_array()).flatten();
    texts.filter_map(|text| text.as_str()?.parse().ok()).collect()
}

fn is_ready(range: &Value) -> bool {
    let conditions = range.at("/status/conditions").and_then(Value::as_array).into_iter().flatten();
    let mut ready = conditions.filter(|condition| condition["type"] == "Ready");
    !is_deleting(range) && ready.next().is_none_or(|condition| condition["status"] == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_ready_service_cidrs_are_usable() {
        let mut objects = WatchedObjects::new(RANGE_KINDS);
        let range = |cidr: &str, status: Value, metadata: Value| json!({"metadata": metadata, "spec": {"cidrs": [cidr]}, "status": {"conditions": [{"type": "Ready", "status": status}]}});
        objects.add(SERVICE_CIDRS, range("10.1.0.0/24", "True".into(), json!({})));
        objects.add(SERVICE_CIDRS, range("10.2.0.0/24", "False".into(), json!({})));
        objects.add(
            SERVICE_CIDRS,
            range("10.3.0.0/24", "True".into(), json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})),
        );
        objects.add(SERVICE_CIDRS, json!({"spec": {"cidrs": ["10.4.0.0/24", "fd00::/112"]}}));
        let mut found: Vec<String> = usable_ranges(&objects).iter().map(ToString::to_string).collect();
        found.sort_unstable();
        assert_eq!(found, ["10.1.0.0/24", "10.4.0.0/24", "fd00::/112"]);
    }
}
