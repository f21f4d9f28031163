//! Defaults `timeAdded` on device taints, the time from which `tolerationSeconds` is counted.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::Result;
use kube_api_schema::object::list;
use kube_shared_base::Clock;
use serde_json::Value;

use super::{Admission, Review};

const TIME_ADDED: &str = "timeAdded";

/// Sets `timeAdded` on device taints from 1.36 on. Upstream does this in defaulting; here it is an admission
/// plugin because it needs the clock.
#[derive(Debug)]
pub(super) struct DeviceTaintTimes(pub(super) Clock);

#[async_trait]
impl Admission for DeviceTaintTimes {
    fn handles(&self, review: &Review<'_>) -> bool {
        matches!(review.kind.plural.as_ref(), "devicetaintrules" | "resourceslices")
            && review.kind.group == "resource.k8s.io"
            && review.subresource.is_empty()
            && review.kind.level() >= Level::V1_36
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let now = Value::from(self.0.rfc3339());
        let old_spec = &old.unwrap_or_default()["spec"];

        // A DeviceTaintRule has one taint, and a ResourceSlice has a list for each device.
        if let Some(taint) = object.pointer_mut("/spec/taint") {
            default_time_added(taint, &old_spec["taint"], &now);
        }
        if let Some(Value::Array(devices)) = object.pointer_mut("/spec/devices") {
            for device in devices {
                let old_device = list(old_spec, "/devices").iter().find(|old| old["name"] == device["name"]);
                default_device_taints(device, old_device.unwrap_or_default(), &now);
            }
        }
        Ok(())
    }
}

fn default_device_taints(device: &mut Value, old_device: &Value, now: &Value) {
    let Some(Value::Array(taints)) = device.get_mut("taints") else { return };
    let old_taints = list(old_device, "/taints");
    for taint in taints {
        let old =
            old_taints.iter().find(|old| old["key"] == taint["key"] && old["effect"] == taint["effect"]);
        default_time_added(taint, old.unwrap_or_default(), now);
    }
}

/// Defaults `timeAdded` unless the client changed it. Keeps the old time if the effect is unchanged, and
/// otherwise uses `now`.
fn default_time_added(taint: &mut Value, old: &Value, now: &Value) {
    let is_set_by_client = !taint[TIME_ADDED].is_null() && taint[TIME_ADDED] != old[TIME_ADDED];
    if is_set_by_client || !taint.is_object() {
        return;
    }

    let time = match old.get(TIME_ADDED) {
        Some(old_time) if taint["effect"] == old["effect"] => old_time,
        _ => now,
    };
    taint[TIME_ADDED] = time.clone();
}
