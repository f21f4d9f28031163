//! Reads the ClusterIP ranges from `ServiceCIDR` objects.

use ipnet::IpNet;
use kube_api_schema::object::{is_deleting, list};
use serde_json::Value;

use crate::catalog::view::{StaticGroupResource, WatchedObjects};

const SERVICE_CIDRS: StaticGroupResource = ("networking.k8s.io", "servicecidrs");

/// The resources that define service CIDRs in addition to the configured ones.
pub(super) const RANGE_KINDS: &[StaticGroupResource] = &[SERVICE_CIDRS];

/// Returns the CIDRs of ready `ServiceCIDR`s. An object without a `Ready` condition counts as ready, so that
/// it works without a controller.
pub(super) fn usable_ranges(objects: &WatchedObjects) -> Vec<IpNet> {
    let (group, plural) = SERVICE_CIDRS;
    objects
        .list(group, plural)
        .filter(|service_cidr| is_ready(service_cidr))
        .flat_map(|service_cidr| list(service_cidr, "/spec/cidrs"))
        .filter_map(|cidr| cidr.as_str()?.parse().ok())
        .collect()
}

fn is_ready(service_cidr: &Value) -> bool {
    let conditions = list(service_cidr, "/status/conditions");
    let ready = conditions.iter().find(|condition| condition["type"] == "Ready");
    !is_deleting(service_cidr) && ready.is_none_or(|condition| condition["status"] == "True")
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
