//! Matches objects against ResourceQuota scopes.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::usage::GroupResource;

/// The status fields that quota scopes depend on, in addition to the `spec`.
const SCOPE_STATUS_FIELDS: [&str; 3] = [
    "/status/qosClass",
    "/status/currentVolumeAttributesClassName",
    "/status/modifyVolumeStatus/targetVolumeAttributesClassName",
];

/// Whether two versions of an object are certain to match the same quota scopes.
pub(super) fn has_same_scopes(old: &Value, new: &Value) -> bool {
    old.get("spec") == new.get("spec")
        && SCOPE_STATUS_FIELDS.iter().all(|pointer| old.at(pointer) == new.at(pointer))
}

/// Whether an object matches all the scopes of a quota.
pub(super) fn matches_scopes(quota: &Value, kind: GroupResource<'_>, object: &Value) -> bool {
    let (group, plural) = kind;
    kube_api_values::quota::is_about(&quota["spec"], group, plural, object)
}
