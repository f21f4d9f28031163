//! Kinds that extend the server itself, or say how it serves.

use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

use super::{Rules, object_at};
use crate::kinds::validate::allocation::forget_released;

/// What these kinds have beyond their lines in the tables.
pub(super) fn own(group: &str, kind: &str) -> Option<Rules> {
    Some(match (group, kind) {
        ("admissionregistration.k8s.io", "ValidatingAdmissionPolicy")
        | ("flowcontrol.apiserver.k8s.io", _)
        | ("certificates.k8s.io", "PodCertificateRequest")
        | ("networking.k8s.io", "ServiceCIDR")
        | ("resource.k8s.io", "DeviceTaintRule")
        | ("storage.k8s.io", "VolumeAttachment") => Rules { status: only_status, ..Rules::NONE },
        ("resource.k8s.io", "ResourceClaim") => Rules { status: device_status, ..Rules::NONE },
        ("apiregistration.k8s.io", "APIService") => api_service(),
        ("certificates.k8s.io", "CertificateSigningRequest") => certificate_request(),
        _ => return None,
    })
}

/// What this server answers itself is available from the start.
fn api_service() -> Rules {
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
    Rules { create, ..Rules::NONE }
}

/// What is asked for stays as it was asked, and what became of it changes through its parts only.
fn certificate_request() -> Rules {
    let update = |new: &mut Value, old: &Value| {
        if let (Value::Object(new), Some(spec)) = (new, old.get("spec")) {
            new.insert("spec".to_owned(), spec.clone());
        }
    };
    Rules { update, ..Rules::NONE }
}

/// Whoever reports on these has no say in their metadata.
fn only_status(new: &mut Value, old: &Value) {
    for key in ["labels", "annotations", "finalizers"] {
        super::restore(new, old, "metadata", key);
    }
}

fn device_status(new: &mut Value, old: &Value) {
    only_status(new, old);
    forget_released(new, old);
}
