//! The `StorageObjectInUseProtection` admission plugin, which adds finalizers that keep PVs, PVCs and
//! VolumeAttributesClasses while they are in use.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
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
        let metadata = object.get_mut("metadata").and_then(Value::as_object_mut);
        if let (Some(finalizer), Some(metadata)) = (finalizer(review), metadata) {
            let list = metadata.entry("finalizers").or_insert_with(|| json!([]));
            match list.as_array_mut() {
                Some(list) if list.iter().any(|existing| existing == finalizer) => {}
                Some(list) => list.push(finalizer.into()),
                None => *list = json!([finalizer]),
            }
        }
        Ok(())
    }
}
