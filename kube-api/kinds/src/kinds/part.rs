//! Which part of an object an update is about. A part has an address of its own, and an update through it touches nothing else;
//! its way is that of every other update.

use kube_api_schema::field::FieldError;
use kube_api_schema::names;
use kube_api_schema::object::{is_deleting, meta_mut};
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Kind, approval, decoded, metadata, resize, validate};

/// A part of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Part {
    /// All but the status.
    Whole,
    /// The status.
    Status,
    /// The containers that were added to a pod while it runs.
    EphemeralContainers,
    /// What the containers of a pod get.
    Resources,
    /// What keeps a namespace until somebody has done its work.
    Finalizers,
    /// Whether a certificate is to be signed.
    Approval,
}

impl Part {
    /// What a subresource changes; `None`: it has objects of its own.
    #[doc(hidden)]
    pub fn of(subresource: &str) -> Option<Self> {
        Some(match subresource {
            "" => Self::Whole,
            "status" => Self::Status,
            "ephemeralcontainers" => Self::EphemeralContainers,
            "resize" => Self::Resources,
            "finalize" => Self::Finalizers,
            "approval" => Self::Approval,
            _ => return None,
        })
    }

    /// Restores everything that an update of this part may not touch.
    #[doc(hidden)]
    pub fn prepare(self, kind: &Kind, new: &mut Value, old: &Value) {
        match self {
            Self::Whole => kind.prepare_update(new, old),
            Self::Status => kind.prepare_status_update(new, old),
            Self::EphemeralContainers => own(kind, new, old, "ephemeralContainers"),
            Self::Finalizers => own(kind, new, old, "finalizers"),
            Self::Approval => approval::prepare(kind, new, old),
            Self::Resources => {
                let resized = resize::apply(kind.level(), new, old);
                take(kind, new, old, resized);
            }
        }
    }

    /// What is wrong with an update of this part that is prepared.
    #[doc(hidden)]
    pub fn validate(self, kind: &Kind, new: &Value, old: &Value) -> Vec<FieldError> {
        let whole = || [metadata::validate_update(kind, new, old), kind.new_complaints(new, old)].concat();
        match self {
            // Nobody completes what goes away, and whoever removes a finalizer from it need not.
            Self::Whole if is_deleting(old) && kind.same_specification(new, old) => {
                kind.validate_status_update(new, old)
            }
            Self::Whole => kind.validate_update(new, old),
            Self::Status => kind.validate_status_update(new, old),
            Self::EphemeralContainers => {
                [whole(), decoded::complaints(kind, new, old, ephemeral_containers)].concat()
            }
            Self::Resources => resize::validate(kind, new, old, whole()),
            Self::Finalizers => [metadata::validate_update(kind, new, old), finalizers(new)].concat(),
            Self::Approval => {
                [metadata::validate_update(kind, new, old), validate::certificate::approved(new, old)]
                    .concat()
            }
        }
    }
}

/// The old object with one field of the new specification.
fn own(kind: &Kind, new: &mut Value, old: &Value, field: &str) {
    let mut spec = old.get("spec").cloned().unwrap_or_default();
    let given = new.get_mut("spec").and_then(|spec| spec.get_mut(field)).map(Value::take);
    if let Value::Object(spec) = &mut spec {
        match given {
            Some(value) => spec.insert(field.to_owned(), value),
            None => spec.remove(field),
        };
    }
    take(kind, new, old, spec);
}

/// The old object, its version as the client gave it, with another specification.
fn take(kind: &Kind, new: &mut Value, old: &Value, spec: Value) {
    let version = meta_mut(new).and_then(|metadata| metadata.remove("resourceVersion"));
    let mut object = old.clone();
    if let (Some(metadata), Some(version)) = (meta_mut(&mut object), version) {
        metadata.insert("resourceVersion".to_owned(), version);
    }
    if let Value::Object(map) = &mut object {
        map.insert("spec".to_owned(), spec);
    }
    kind.count_generation(&mut object, old);
    *new = object;
}

fn items<'v>(object: &'v Value, field: &str) -> &'v [Value] {
    let list = object.get("spec").and_then(|spec| spec.get(field)).and_then(Value::as_array);
    list.map(Vec::as_slice).unwrap_or_default()
}

/// Ephemeral containers come and stay as they are.
fn ephemeral_containers(new: &Value, old: &Value) -> Vec<FieldError> {
    const MIRROR: &str = "kubernetes.io/config.mirror";
    if old.at("/metadata/annotations").is_some_and(|a| a.get(MIRROR).is_some()) {
        return vec![FieldError::forbidden("", "static pods do not support ephemeral containers")];
    }
    let now = items(new, "ephemeralContainers");
    let changed = items(old, "ephemeralContainers").iter().filter_map(|container| {
        let name = container.get("name").and_then(Value::as_str).unwrap_or_default();
        let what = match now.iter().find(|other| other.get("name") == container.get("name")) {
            None => "removed",
            Some(other) if other != container => "changed",
            Some(_) => return None,
        };
        let detail = format!("existing ephemeral containers {name:?} may not be {what}\n");
        Some(FieldError::forbidden("spec.ephemeralContainers", detail))
    });
    changed.collect()
}

fn finalizers(new: &Value) -> Vec<FieldError> {
    let named = items(new, "finalizers").iter().enumerate();
    let named = named.map(|(at, name)| (at, name.as_str().unwrap_or_default()));
    let complaints =
        named.flat_map(|(at, name)| names::label_key(name).into_iter().map(move |c| (at, name, c)));
    complaints.map(|(at, name, c)| FieldError::invalid(format!("spec.finalizers[{at}]"), name, c)).collect()
}
