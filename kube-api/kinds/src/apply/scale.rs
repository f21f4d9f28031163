//! Field ownership for writes to the `scale` subresource.
//!
//! The managers of an object's replica count are the managers of its Scale. A write is tracked on the Scale,
//! and the outcome is carried back. So scaling leaves an unowned count unowned, and scaling to zero, which a
//! Scale omits, releases it.

use super::cross_version::ApiVersions;
use super::field_set::FieldSet;
use super::managers::{FieldManagers, ManagedFieldsEntry};

const SCALE_VERSION: &str = "autoscaling/v1";
const SCALE_REPLICAS: &str = "/spec/replicas";

/// Returns the `managedFields` of a Scale, given those of its parent.
pub fn managed_fields_of_scale(parent: &str, versions: &ApiVersions<'_>) -> String {
    let mut managers = FieldManagers::parse(parent);
    managers.0.retain(|entry| owned_replicas(entry, versions).is_some());

    for entry in &mut managers.0 {
        SCALE_VERSION.clone_into(&mut entry.api_version);
        entry.set_fields(&FieldSet::from_pointer(SCALE_REPLICAS));
    }
    managers.into_json()
}

/// Returns the parent's `managedFields` after those of its Scale have become `scale`.
///
/// An `Update` manager owns the count in the API version of the request afterwards.
pub fn managed_fields_after_scale(parent: &str, scale: &str, versions: &ApiVersions<'_>) -> String {
    let mut owners = FieldManagers::parse(scale).0;
    owners.retain(|owner| owner.owns_any(&FieldSet::from_pointer(SCALE_REPLICAS)));
    for owner in &mut owners {
        owner.api_version = versions.kind.api_version();
        owner.time = None;
    }

    // A previous owner keeps its entry if it still owns the Scale's count, and otherwise releases the count.
    let mut managers = FieldManagers::parse(parent);
    managers.0.retain_mut(|entry| {
        let Some(replicas) = owned_replicas(entry, versions) else { return true };
        if owners.iter().any(|owner| owner.identity() == entry.identity()) {
            owners.retain(|owner| owner.identity() != entry.identity());
            return true;
        }
        entry.release(&[&replicas])
    });

    // The remaining owners are new to the count, but may already own other fields of the parent.
    for mut owner in owners {
        let mut fields = FieldSet::from_pointer(&versions.kind.scale.spec);
        let replaced = managers.0.extract_if(.., |entry| entry.identity() == owner.identity());
        for entry in replaced.filter(|entry| entry.api_version == owner.api_version) {
            fields.union_with(entry.fields());
        }

        owner.set_fields(&fields);
        managers.0.push(owner);
    }
    managers.into_json()
}

fn owned_replicas(entry: &ManagedFieldsEntry, versions: &ApiVersions<'_>) -> Option<FieldSet> {
    let replicas = FieldSet::from_pointer(&versions.replicas_in(&entry.api_version)?);
    entry.owns_any(&replicas).then_some(replicas)
}
