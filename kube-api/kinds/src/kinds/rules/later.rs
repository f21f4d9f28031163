//! The rules that levels after 1.35 add to kinds which were there before.

use kube_api_schema::Level;
use serde_json::Value;

use super::{Rules, list, pod, restore, warnings};

pub(super) fn at(level: Level, group: &str, kind: &str, rules: Rules) -> Rules {
    match (group, kind) {
        ("", "Service") if level >= Level::V1_36 => Rules { warnings: service, ..rules },
        ("", "Pod") if level >= Level::V1_37 => Rules { status: pod_status, ..rules },
        _ => rules,
    }
}

fn service(service: &Value) -> Vec<String> {
    let mut found = warnings::service(service);
    if !list(service, "/spec/externalIPs").is_empty() {
        found.push(
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned(),
        );
    }
    found
}

/// A client that does not know the claims of a pod must not make it forget them: they would never be released.
fn pod_status(new: &mut Value, old: &Value) {
    pod::same_class(new, old);
    for key in
        ["resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"]
    {
        if new["status"][key].is_null() {
            restore(new, old, "status", key);
        }
    }
}
