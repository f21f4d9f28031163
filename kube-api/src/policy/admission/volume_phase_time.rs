//! Sets `lastPhaseTransitionTime` when the phase of a PersistentVolume changes.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::field_mut;
use kube_shared_base::Clock;
use serde_json::Value;

use super::{Admission, Review};

const TIME: &str = "lastPhaseTransitionTime";

/// Sets the time unless the client has. This is an admission plugin because a strategy has no clock.
#[derive(Debug)]
pub(super) struct VolumePhaseTime(pub(super) Clock);

#[async_trait]
impl Admission for VolumePhaseTime {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is_status("", "persistentvolumes")
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let old = &old.unwrap_or_default()["status"];
        let new = &object["status"];

        // A client that only sends the stored time back has not set it.
        let is_set_by_client = !new[TIME].is_null() && new[TIME] != old[TIME];
        if new["phase"] != old["phase"] && !is_set_by_client {
            field_mut(object, "status").insert(TIME.to_owned(), self.0.rfc3339().into());
        }
        Ok(())
    }
}
