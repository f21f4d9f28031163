//! Turns a saved object into one that can be created.

use kube::ResourceExt;
use kube::api::{DynamicObject, ObjectMeta};
use kube::core::Status;
use serde_json::{Value, json};

use super::kind::Kind;
use super::source::{SourceObject, items, remove_fields, set_field};
use super::{ownership, pod};

/// The annotations with which the PV controller and the scheduler record a PVC's binding.
const BINDING_ANNOTATIONS: [&str; 5] = [
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
    "volume.beta.kubernetes.io/storage-provisioner",
];
const JOB_UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const TOKEN_SECRET_TYPE: &str = "kubernetes.io/service-account-token";

/// Returns the object to create in the namespace `target`: without owners, paused, and marked as unfinished.
pub(super) fn sanitize(saved: &SourceObject, target: &str) -> DynamicObject {
    let old = &saved.object.metadata;
    let metadata = ObjectMeta {
        name: old.name.clone(),
        generate_name: old.generate_name.clone(),
        namespace: Some(target.to_owned()),
        labels: old.labels.clone(),
        annotations: old.annotations.clone(),
        finalizers: old.finalizers.clone(),
        managed_fields: Some(vec![ownership::unfinished_mark(&saved.resource.api_version)]),
        ..ObjectMeta::default()
    };
    let data = saved.object.data.clone();
    let mut object = DynamicObject { metadata, data, ..DynamicObject::new("", &saved.resource) };

    if let Some(finalizers) = &mut object.metadata.finalizers {
        finalizers.retain(|name| name != "orphan" && name != "foregroundDeletion");
    }
    // A custom resource without the status subresource gets its status when it is created.
    if saved.kind != Kind::Custom {
        remove_fields(&mut object.data, "", &["status"]);
    }
    if let Some(field) = saved.kind.pause_field() {
        set_field(&mut object.data, "/spec", field, true.into());
    }

    match saved.kind {
        Kind::Namespace => {
            object.metadata.name = object.metadata.namespace.take();
            object.labels_mut().insert("kubernetes.io/metadata.name".to_owned(), target.to_owned());
        }
        Kind::Claim => object.annotations_mut().retain(|key, _| !BINDING_ANNOTATIONS.contains(&key.as_str())),
        Kind::Secret if is_token(saved) => {
            object.annotations_mut().remove("kubernetes.io/service-account.uid");
            remove_fields(&mut object.data, "/data", &["token", "ca.crt", "namespace"]);
        }
        Kind::Job if saved.at("/spec/manualSelector") != true => {
            // Labels that were copied from the template are copied again, with the new UID.
            if *saved.at("/spec/template/metadata/labels") == json!(old.labels) {
                object.metadata.labels = None;
            } else {
                object.labels_mut().retain(|key, _| !JOB_UID_LABELS.contains(&key.as_str()));
            }
            remove_fields(&mut object.data, "/spec", &["selector"]);
            remove_fields(&mut object.data, "/spec/template/metadata/labels", &JOB_UID_LABELS);
        }
        Kind::Pod => pod::remove_injected(&mut object.data, old),
        _ => {}
    }
    object
}

/// Returns the way in which the restored object differs from the saved one, if its user has to know.
pub(super) fn caveat(saved: &SourceObject) -> Option<&'static str> {
    match saved.kind {
        Kind::Secret if is_token(saved) => {
            Some("has a new token, since the old one ended with its ServiceAccount")
        }
        Kind::StatefulSet if saved.at("/status/currentRevision") != saved.at("/status/updateRevision") => {
            Some("was in the middle of a rollout: all its pods start at the newest revision")
        }
        Kind::Claim if saved.object.metadata.deletion_timestamp.is_some() => {
            Some("was being deleted, and is restored since a workload mounts it")
        }
        Kind::Custom
            if saved
                .object
                .types
                .as_ref()
                .is_some_and(|types| types.api_version != saved.resource.api_version) =>
        {
            Some("was created through another version, since its CRD does not serve the stored one")
        }
        _ => None,
    }
}

/// Whether an object is a `default` ServiceAccount as the cluster creates it.
pub(super) fn is_blank_default_account(kind: Kind, object: &DynamicObject) -> bool {
    let has_fields = object.data.as_object().is_some_and(|fields| !fields.is_empty());
    let has_metadata = !object.labels().is_empty() || !object.annotations().is_empty();
    is_default_account(kind, object) && !has_fields && !has_metadata
}

pub(super) fn is_default_account(kind: Kind, object: &DynamicObject) -> bool {
    kind == Kind::ServiceAccount && object.metadata.name.as_deref() == Some("default")
}

/// Removes the ClusterIP or NodePort for which a Service was rejected, so that another is allocated. Returns its
/// description, or `None` if the rejection has another cause.
pub(super) fn release_allocation(service: &mut Value, rejection: &Status) -> Option<String> {
    let causes = rejection.details.iter().flat_map(|details| &details.causes);
    for field in causes.map(|cause| cause.field.as_str()) {
        if field.starts_with("spec.clusterIP")
            && let Some(address) = service["spec"]["clusterIP"].as_str()
            && address != "None"
        {
            let description = format!("ClusterIP {address}");
            remove_fields(service, "/spec", &["clusterIP", "clusterIPs"]);
            return Some(description);
        }

        if let Some(position) = field.strip_circumfix("spec.ports[", "].nodePort")
            && let Some(port) = service.pointer(&format!("/spec/ports/{position}/nodePort")).cloned()
        {
            // TCP and UDP may share the port.
            for position in 0..items(&service["spec"]["ports"]).len() {
                if service["spec"]["ports"][position]["nodePort"] == port {
                    remove_fields(service, &format!("/spec/ports/{position}"), &["nodePort"]);
                }
            }
            return Some(format!("NodePort {port}"));
        }
    }

    // Upstream reports this port as an internal error, without a field.
    let port = service["spec"]["healthCheckNodePort"].as_u64()?;
    if !rejection.message.to_lowercase().replace(' ', "").contains("healthchecknodeport") {
        return None;
    }
    remove_fields(service, "/spec", &["healthCheckNodePort"]);
    Some(format!("health check NodePort {port}"))
}

fn is_token(secret: &SourceObject) -> bool {
    secret.at("/type") == TOKEN_SECRET_TYPE
}
