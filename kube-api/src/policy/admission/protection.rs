//! The `StorageObjectInUseProtection` admission plugin, which adds finalizers that keep PVs, PVCs and
//! VolumeAttributesClasses while they are in use.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::list;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

#[derive(Debug)]
pub(super) struct StorageObjectInUseProtection;

/// Returns the protection finalizer for a new object. A controller removes it once the object is unused.
fn finalizer(review: &Review<'_>) -> Option<&'static str> {
    if review.operation != Operation::Create || !review.subresource.is_empty() {
        return None;
    }

    match (review.kind.group.as_ref(), review.kind.plural.as_ref()) {
        ("", "persistentvolumes") => Some("kubernetes.io/pv-protection"),
        ("", "persistentvolumeclaims") => Some("kubernetes.io/pvc-protection"),
        ("storage.k8s.io", "volumeattributesclasses") => Some("kubernetes.io/vac-protection"),
        _ => None,
    }
}

#[async_trait]
impl Admission for StorageObjectInUseProtection {
    fn handles(&self, review: &Review<'_>) -> bool {
        finalizer(review).is_some()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(finalizer) = finalizer(review) else { return Ok(()) };
        if list(object, "/metadata/finalizers").iter().any(|existing| existing == finalizer) {
            return Ok(());
        }

        let Some(Value::Object(metadata)) = object.get_mut("metadata") else { return Ok(()) };
        match metadata.entry("finalizers").or_insert(Value::Null) {
            Value::Array(finalizers) => finalizers.push(finalizer.into()),
            unset => *unset = json!([finalizer]),
        }
        Ok(())
    }
}
