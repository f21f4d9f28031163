//! The `StorageObjectInUseProtection` admission plugin, which adds finalizers that keep PVs, PVCs and
//! VolumeAttributesClasses while they are in use.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

/// The protection finalizer of each resource. A controller removes it once the object is unused.
const FINALIZERS: [(&str, &str, &str); 3] = [
    ("", "persistentvolumes", "kubernetes.io/pv-protection"),
    ("", "persistentvolumeclaims", "kubernetes.io/pvc-protection"),
    ("storage.k8s.io", "volumeattributesclasses", "kubernetes.io/vac-protection"),
];

#[derive(Debug)]
pub(super) struct StorageObjectInUseProtection;

fn finalizer(review: &Review<'_>) -> Option<&'static str> {
    let found = FINALIZERS.iter().find(|(group, plural, _)| review.is(Operation::Create, group, plural));
    found.map(|(.., finalizer)| *finalizer)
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
