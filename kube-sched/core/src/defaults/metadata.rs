//! The metadata that an API server gives a new object.

use std::sync::atomic::{AtomicU64, Ordering};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::Error;

/// Whether the object comes from an API server, and so has passed admission.
pub(crate) fn is_stored(metadata: &ObjectMeta) -> bool {
    !is_unset(&metadata.resource_version)
}

pub(crate) fn is_unset(field: &Option<String>) -> bool {
    field.as_deref().is_none_or(str::is_empty)
}

/// Returns the object's name, after generating one from `generateName` if necessary.
pub(crate) fn require_name(kind: &str, metadata: &ObjectMeta) -> Result<String, Error> {
    match (&metadata.name, &metadata.generate_name) {
        (Some(name), _) if !name.is_empty() => Ok(name.clone()),
        (_, Some(prefix)) if !prefix.is_empty() => Ok(generate_name(prefix)),
        _ => Err(Error::rejected(kind, "", "metadata.name or metadata.generateName is required")),
    }
}

/// Names an object that has no name, so that it does not replace another such object.
pub(crate) fn default_name(metadata: &mut ObjectMeta) {
    if is_unset(&metadata.name) {
        metadata.name = Some(generate_name(metadata.generate_name.as_deref().unwrap_or_default()));
    }
}

pub(crate) fn default_namespaced_name(metadata: &mut ObjectMeta) {
    default_name(metadata);
    if is_unset(&metadata.namespace) {
        metadata.namespace = Some("default".to_owned());
    }
}

/// Returns a name that is unique within the process. The suffix is a counter rather than random, so that generated
/// names sort in the same order in every run.
fn generate_name(prefix: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{prefix}x{:08}", NEXT.fetch_add(1, Ordering::Relaxed))
}
