//! When a device got its taint, from which tolerations count their seconds.

use async_trait::async_trait;
use kube_api_clock::Clock;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::{Admission, Review};

const TIME: &str = "timeAdded";

/// A default of upstream's from 1.36 on, which is here because it needs the clock.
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
        let (now, old) = (Value::from(self.0.rfc3339()), &old.unwrap_or_default()["spec"]);
        if let Some(taint) = object.pointer_mut("/spec/taint") {
            stamp(taint, &old["taint"], &now);
        }
        for device in object.pointer_mut("/spec/devices").and_then(Value::as_array_mut).into_iter().flatten()
        {
            let before =
                old["devices"].as_array().into_iter().flatten().find(|it| it["name"] == device["name"]);
            let known = before.and_then(|it| it["taints"].as_array()).map_or(&[][..], Vec::as_slice);
            for taint in device.get_mut("taints").and_then(Value::as_array_mut).into_iter().flatten() {
                let same =
                    known.iter().find(|it| it["key"] == taint["key"] && it["effect"] == taint["effect"]);
                stamp(taint, same.unwrap_or_default(), &now);
            }
        }
        Ok(())
    }
}

/// A time that the writer has not chosen is the old one, or with another effect the present.
fn stamp(taint: &mut Value, old: &Value, now: &Value) {
    if taint.is_object() && (taint[TIME].is_null() || taint[TIME] == old[TIME]) {
        taint[TIME] = old.get(TIME).filter(|_| taint["effect"] == old["effect"]).unwrap_or(now).clone();
    }
}
