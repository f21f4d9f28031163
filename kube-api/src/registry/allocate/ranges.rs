//! The ranges that service addresses come from.

use ipnet::IpNet;
use kube_api_schema::object::is_deleting;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use crate::catalog::view::{KindName, Objects};

const RANGES: KindName = ("networking.k8s.io", "servicecidrs");

/// What says which ranges there are besides the one of the server's settings.
pub(super) const RANGE_KINDS: &[KindName] = &[RANGES];

/// The ranges of `ServiceCIDR`s that may be used. One that no controller has looked at may, so that it works without any.
pub(super) fn usable_ranges(objects: &Objects) -> Vec<IpNet> {
    let ready = objects.of(RANGES.0, RANGES.1).filter(|range| is_ready(range));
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
    fn ranges_count_when_they_are_ready() {
        let mut objects = Objects::new(RANGE_KINDS);
        let range = |cidr: &str, status: Value, metadata: Value| json!({"metadata": metadata, "spec": {"cidrs": [cidr]}, "status": {"conditions": [{"type": "Ready", "status": status}]}});
        objects.add(RANGES, range("10.1.0.0/24", "True".into(), json!({})));
        objects.add(RANGES, range("10.2.0.0/24", "False".into(), json!({})));
        objects.add(
            RANGES,
            range("10.3.0.0/24", "True".into(), json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})),
        );
        objects.add(RANGES, json!({"spec": {"cidrs": ["10.4.0.0/24", "fd00::/112"]}}));
        let mut found: Vec<String> = usable_ranges(&objects).iter().map(ToString::to_string).collect();
        found.sort_unstable();
        assert_eq!(found, ["10.1.0.0/24", "10.4.0.0/24", "fd00::/112"]);
    }
}
