//! Defaults `timeAdded` on device taints, the time from which `tolerationSeconds` is counted.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::Result;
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
        let old = &old.unwrap_or_default()["spec"];
        if let Some(taint) = object.pointer_mut("/spec/taint") {
            default_time_added(taint, &old["taint"], &now);
        }
        for device in object.pointer_mut("/spec/devices").and_then(Value::as_array_mut).into_iter().flatten()
        {
            let before =
                old["devices"].as_array().into_iter().flatten().find(|it| it["name"] == device["name"]);
            let old_taints = before.and_then(|it| it["taints"].as_array()).map_or(&[][..], Vec::as_slice);
            for taint in device.get_mut("taints").and_then(Value::as_array_mut).into_iter().flatten() {
                let same =
                    old_taints.iter().find(|it| it["key"] == taint["key"] && it["effect"] == taint["effect"]);
                default_time_added(taint, same.unwrap_or_default(), &now);
            }
        }
        Ok(())
    }
}

/// Defaults `timeAdded` unless the client changed it. Keeps the old time if the effect is unchanged, and
/// otherwise uses `now`.
fn default_time_added(taint: &mut Value, old: &Value, now: &Value) {
    if taint.is_object() && (taint[TIME_ADDED].is_null() || taint[TIME_ADDED] == old[TIME_ADDED]) {
        taint[TIME_ADDED] =
            old.get(TIME_ADDED).filter(|_| taint["effect"] == old["effect"]).unwrap_or(now).clone();
    }
}
