//! The changes that Kubernetes versions after 1.35 make to the rules of existing kinds.

use kube_api_schema::Level;
use serde_json::Value;

use super::{BuiltinRules, list, pod, pod_resources, restore, warnings};

pub(super) fn with_version_changes(
    level: Level,
    group: &str,
    kind: &str,
    rules: BuiltinRules,
) -> BuiltinRules {
    match (group, kind) {
        ("", "Service") if level >= Level::V1_36 => BuiltinRules { warnings: service_warnings, ..rules },
        ("", "Pod") if level >= Level::V1_37 => BuiltinRules {
            set_defaults: pod::default,
            on_create: prepare_pod,
            on_update: pod_resources::keep_if_omitted,
            on_status_update: prepare_pod_status,
            ..rules
        },
        _ => rules,
    }
}

fn service_warnings(service: &Value) -> Vec<String> {
    let mut found = warnings::service(service);
    if !list(service, "/spec/externalIPs").is_empty() {
        found.push(
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters".to_owned(),
        );
    }
    found
}

fn prepare_pod(new: &mut Value) {
    if let Some(spec) = new.get_mut("spec") {
        pod_resources::default_after_admission(spec);
    }
    pod::prepare_create(new);
}

/// Keeps a pod's resource claim statuses if an older client omits them; the claims would otherwise never be
/// released.
fn prepare_pod_status(new: &mut Value, old: &Value) {
    pod::keep_omitted_status(new, old);
    for key in
        ["resourceClaimStatuses", "extendedResourceClaimStatus", "nodeAllocatableResourceClaimStatuses"]
    {
        if new["status"][key].is_null() {
            restore(new, old, "status", key);
        }
    }
}
