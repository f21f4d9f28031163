//! The rules for APIServices, CSRs, ResourceClaims and other kinds that extend or configure the API server.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{BuiltinRules, object_at};
use crate::kinds::validate::allocation::drop_deallocated_device_statuses;

/// Returns the hand-written hooks of a kind that extends or configures the API server, in addition to its
/// table-driven defaults and validation.
pub(super) fn hooks_for(group: &str, kind: &str) -> Option<BuiltinRules> {
    Some(match (group, kind) {
        ("admissionregistration.k8s.io", "ValidatingAdmissionPolicy")
        | ("flowcontrol.apiserver.k8s.io", _)
        | ("certificates.k8s.io", "PodCertificateRequest")
        | ("networking.k8s.io", "ServiceCIDR")
        | ("resource.k8s.io", "DeviceTaintRule")
        | ("storage.k8s.io", "VolumeAttachment") => {
            BuiltinRules { on_status_update: restore_metadata, ..BuiltinRules::NONE }
        }
        ("resource.k8s.io", "ResourceClaim") => {
            BuiltinRules { on_status_update: prepare_resource_claim_status, ..BuiltinRules::NONE }
        }
        ("apiregistration.k8s.io", "APIService") => {
            BuiltinRules { on_create: mark_local_api_service_available, ..BuiltinRules::NONE }
        }
        ("certificates.k8s.io", "CertificateSigningRequest") => {
            BuiltinRules { on_update: keep_old_spec, ..BuiltinRules::NONE }
        }
        _ => return None,
    })
}

/// Makes a local APIService `Available` from its creation.
fn mark_local_api_service_available(service: &mut Value) {
    if service.at("/spec/service").is_some_and(|service| !service.is_null()) {
        return;
    }

    let since = service.at("/metadata/creationTimestamp").cloned().unwrap_or_default();
    if let Some(status) = object_at(service, &["status"]) {
        let condition = json!({
            "type": "Available", "status": "True", "lastTransitionTime": since, "reason": "Local",
            "message": "Local APIServices are always available",
        });
        status.insert("conditions".to_owned(), json!([condition]));
    }
}

/// Keeps the spec of a CertificateSigningRequest in an update. Its status changes only through subresources.
fn keep_old_spec(new: &mut Value, old: &Value) {
    if let Value::Object(new) = new
        && let Some(spec) = old.get("spec")
    {
        new.insert("spec".to_owned(), spec.clone());
    }
}

/// Restores the labels, annotations and finalizers on a status update.
fn restore_metadata(new: &mut Value, old: &Value) {
    for key in ["labels", "annotations", "finalizers"] {
        super::restore(new, old, "metadata", key);
    }
}

fn prepare_resource_claim_status(new: &mut Value, old: &Value) {
    restore_metadata(new, old);
    drop_deallocated_device_statuses(new, old);
}
