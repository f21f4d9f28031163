//! The strategies for APIServices, CSRs, ResourceClaims and other kinds that extend or configure the API server.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{BuiltinStrategy, object_at};
use crate::kinds::validate::allocation::drop_deallocated_device_statuses;

/// Returns the hand-written strategy hooks of a kind that extends or configures the API server, in addition
/// to its table-driven defaults and validation.
pub(super) fn hooks_for(group: &str, kind: &str) -> Option<BuiltinStrategy> {
    Some(match (group, kind) {
        ("admissionregistration.k8s.io", "ValidatingAdmissionPolicy")
        | ("flowcontrol.apiserver.k8s.io", _)
        | ("certificates.k8s.io", "PodCertificateRequest")
        | ("networking.k8s.io", "ServiceCIDR")
        | ("resource.k8s.io", "DeviceTaintRule")
        | ("storage.k8s.io", "VolumeAttachment") => {
            BuiltinStrategy { on_status_update: restore_metadata, ..BuiltinStrategy::NONE }
        }
        ("resource.k8s.io", "ResourceClaim") => {
            BuiltinStrategy { on_status_update: prepare_resource_claim_status, ..BuiltinStrategy::NONE }
        }
        ("apiregistration.k8s.io", "APIService") => api_service(),
        ("certificates.k8s.io", "CertificateSigningRequest") => certificate_signing_request(),
        _ => return None,
    })
}

/// The APIService strategy: a local APIService is `Available` from its creation.
fn api_service() -> BuiltinStrategy {
    let create = |service: &mut Value| {
        let since = service.at("/metadata/creationTimestamp").cloned().unwrap_or_default();
        if service.at("/spec/service").is_some_and(|service| !service.is_null()) {
            return;
        }
        if let Some(status) = object_at(service, &["status"]) {
            let condition = json!({
                "type": "Available", "status": "True", "lastTransitionTime": since, "reason": "Local",
                "message": "Local APIServices are always available",
            });
            status.insert("conditions".to_owned(), json!([condition]));
        }
    };
    BuiltinStrategy { on_create: create, ..BuiltinStrategy::NONE }
}

/// The CertificateSigningRequest strategy: an update keeps the old spec, and the status changes only through
/// subresources.
fn certificate_signing_request() -> BuiltinStrategy {
    let update = |new: &mut Value, old: &Value| {
        if let (Value::Object(new), Some(spec)) = (new, old.get("spec")) {
            new.insert("spec".to_owned(), spec.clone());
        }
    };
    BuiltinStrategy { on_update: update, ..BuiltinStrategy::NONE }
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
