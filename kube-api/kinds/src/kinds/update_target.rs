//! The target of an update: the main resource or a subresource. A subresource update changes only its own
//! fields, and otherwise takes the same path as any other update.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::{is_deleting, meta_mut};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::Value;

use super::{Kind, approval, metadata, resize, semantic, validate};

/// The main resource or subresource that an update writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceOrSubresource {
    /// The main resource: everything except the status.
    MainResource,
    /// The `status` subresource.
    Status,
    /// A pod's `ephemeralcontainers` subresource.
    EphemeralContainers,
    /// A pod's `resize` subresource.
    Resize,
    /// A namespace's `finalize` subresource, which writes `spec.finalizers`.
    Finalize,
    /// A CertificateSigningRequest's `approval` subresource.
    Approval,
}

impl ResourceOrSubresource {
    /// Returns the target for a subresource name; `None` if the subresource takes objects of another kind, as
    /// `scale` does.
    pub fn from_subresource(subresource: &str) -> Option<Self> {
        Some(match subresource {
            "" => Self::MainResource,
            "status" => Self::Status,
            "ephemeralcontainers" => Self::EphemeralContainers,
            "resize" => Self::Resize,
            "finalize" => Self::Finalize,
            "approval" => Self::Approval,
            _ => return None,
        })
    }

    /// Restores every field that an update of this target may not change.
    pub fn prepare(self, kind: &Kind, new: &mut Value, old: &Value) {
        match self {
            Self::MainResource => kind.prepare_update(new, old),
            Self::Status => kind.prepare_status_update(new, old),
            Self::EphemeralContainers => keep_only_spec_field(kind, new, old, "ephemeralContainers"),
            Self::Finalize => keep_only_spec_field(kind, new, old, "finalizers"),
            Self::Approval => approval::prepare_approval_update(kind, new, old),
            Self::Resize => {
                let resized = resize::resized_spec(kind.level(), new, old);
                reset_with_spec(kind, new, old, resized);
            }
        }
    }

    /// Validates an update of this target, after `prepare`. `warn` receives the warnings for the client about
    /// unchanged values that violate a CRD's validation rules.
    pub fn validate(self, kind: &Kind, new: &Value, old: &Value, warn: &dyn Fn(String)) -> Vec<FieldError> {
        match self {
            // Do not revalidate the unchanged spec of an object that is being deleted, so that its finalizers
            // can still be removed.
            Self::MainResource if is_deleting(old) && kind.has_same_spec(new, old) => {
                kind.validate_status_update_with_warnings(new, old, warn)
            }
            Self::MainResource => kind.validate_update_with_warnings(new, old, warn),
            Self::Status => kind.validate_status_update_with_warnings(new, old, warn),
            Self::EphemeralContainers => {
                let changes = semantic::semantic_errors(kind, new, old, validate_ephemeral_containers_update);
                let mut errors = validate_object(kind, new, old, warn);
                errors.extend(changes);
                kind.or_hook_errors(errors, new, Some(old))
            }
            Self::Resize => {
                let errors = resize::validate(kind, new, old, validate_object(kind, new, old, warn));
                kind.or_hook_errors(errors, new, Some(old))
            }
            Self::Finalize => {
                let mut errors = metadata::validate_update(new, old);
                errors.extend(validate_spec_finalizers(new));
                kind.or_hook_errors(errors, new, Some(old))
            }
            Self::Approval => {
                let approval = validate::certificate::validate_approval_update(new, old);
                let mut errors = metadata::validate_update(new, old);
                errors.extend(approval);
                kind.or_hook_errors(errors, new, Some(old))
            }
        }
    }
}

/// Validates an updated object without the kind's rules for updates, which forbid the changes that only a
/// subresource may make.
fn validate_object(kind: &Kind, new: &Value, old: &Value, warn: &dyn Fn(String)) -> Vec<FieldError> {
    let mut errors = metadata::validate_update(new, old);
    errors.extend(kind.validate_with_ratcheting(new, old, warn));
    errors
}

/// Resets `new` to the old object, except for one field of its spec.
fn keep_only_spec_field(kind: &Kind, new: &mut Value, old: &Value, field: &str) {
    let mut spec = old.get("spec").cloned().unwrap_or_default();
    let given = new.get_mut("spec").and_then(|spec| spec.get_mut(field)).map(Value::take);
    if let Value::Object(spec) = &mut spec {
        match given {
            Some(value) => spec.insert(field.to_owned(), value),
            None => spec.remove(field),
        };
    }
    reset_with_spec(kind, new, old, spec);
}

/// Resets `new` to the old object with the given `spec`, keeping the client's `resourceVersion`.
fn reset_with_spec(kind: &Kind, new: &mut Value, old: &Value, spec: Value) {
    let version = meta_mut(new).and_then(|metadata| metadata.remove("resourceVersion"));
    let mut object = old.clone();
    if let (Some(metadata), Some(version)) = (meta_mut(&mut object), version) {
        metadata.insert("resourceVersion".to_owned(), version);
    }
    if let Value::Object(map) = &mut object {
        map.insert("spec".to_owned(), spec);
    }
    kind.update_generation(&mut object, old);
    *new = object;
}

fn spec_items<'v>(object: &'v Value, field: &str) -> &'v [Value] {
    let list = object.get("spec").and_then(|spec| spec.get(field)).and_then(Value::as_array);
    list.map(Vec::as_slice).unwrap_or_default()
}

/// Validates that existing ephemeral containers are neither changed nor removed.
fn validate_ephemeral_containers_update(new: &Value, old: &Value) -> Vec<FieldError> {
    const MIRROR: &str = "kubernetes.io/config.mirror";
    if old.at("/metadata/annotations").is_some_and(|a| a.get(MIRROR).is_some()) {
        return vec![FieldError::forbidden("[]", "static pods do not support ephemeral containers")];
    }

    let mut errors = Vec::new();
    let new_containers = spec_items(new, "ephemeralContainers");
    for container in spec_items(old, "ephemeralContainers") {
        let action = match new_containers.iter().find(|other| other.get("name") == container.get("name")) {
            None => "removed",
            Some(other) if other != container => "changed",
            Some(_) => continue,
        };

        let name = container["name"].as_str().unwrap_or_default();
        let detail = format!("existing ephemeral containers {name:?} may not be {action}\n");
        errors.push(FieldError::forbidden("spec.ephemeralContainers", detail));
    }
    errors
}

fn validate_spec_finalizers(new: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (at, finalizer) in spec_items(new, "finalizers").iter().enumerate() {
        let name = finalizer.as_str().unwrap_or_default();
        for message in names::label_key(name) {
            errors.push(FieldError::invalid(format!("spec.finalizers[{at}]"), name, message));
        }
    }
    errors
}
