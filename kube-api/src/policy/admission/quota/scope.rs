//! Which objects a quota is about.

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::usage::Name;

/// Where scopes look, besides the specification of an object.
const STATUS: [&str; 3] = [
    "/status/qosClass",
    "/status/currentVolumeAttributesClassName",
    "/status/modifyVolumeStatus/targetVolumeAttributesClassName",
];

/// Whether two versions of an object are in the same scopes, whatever these are.
pub(super) fn is_same(old: &Value, new: &Value) -> bool {
    old.get("spec") == new.get("spec") && STATUS.iter().all(|place| old.at(place) == new.at(place))
}

/// Whether an object is in all the scopes of a quota.
pub(super) fn covers(quota: &Value, kind: Name<'_>, object: &Value) -> bool {
    kube_api_values::quota::is_about(&quota["spec"], kind.0, kind.1, object)
}
