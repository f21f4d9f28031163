//! The `PersistentVolumeClaimResize` admission plugin: a PVC may grow only if its StorageClass allows volume
//! expansion.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{Admission, Operation, Review};

const BETA_CLASS_ANNOTATION: &str = "/metadata/annotations/volume.beta.kubernetes.io~1storage-class";

#[derive(Debug)]
pub(super) struct PersistentVolumeClaimResize;

fn requested_size(claim: &Value) -> i128 {
    let size = text(claim, "/spec/resources/requests/storage").parse::<Quantity>();
    size.map(Quantity::nanos).unwrap_or_default()
}

fn storage_class_name(claim: &Value) -> &str {
    match text(claim, BETA_CLASS_ANNOTATION) {
        "" => text(claim, "/spec/storageClassName"),
        annotated => annotated,
    }
}

#[async_trait]
impl Admission for PersistentVolumeClaimResize {
    fn name(&self) -> &str {
        "PersistentVolumeClaimResize"
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Update, "", "persistentvolumeclaims")
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let (Some(new), Some(old)) = (object, old) else { return Ok(()) };
        if requested_size(new) <= requested_size(old) {
            return Ok(());
        }

        if text(old, "/status/phase") != "Bound" {
            let detail = "Only bound persistent volume claims can be expanded";
            return Err(Error::forbidden(review.target(), detail));
        }
        if !allows_expansion(new, old, lookup).await? {
            let detail = "only dynamically provisioned pvc can be resized and the storageclass that provisions \
                the pvc must support resize";
            return Err(Error::forbidden(review.target(), detail));
        }
        Ok(())
    }
}

/// Whether the claim keeps its StorageClass, and that class has `allowVolumeExpansion` set.
async fn allows_expansion(new: &Value, old: &Value, lookup: &dyn Lookup) -> Result<bool> {
    let name = storage_class_name(new);
    if name.is_empty() || name != storage_class_name(old) {
        return Ok(false);
    }

    let class = lookup.get("storage.k8s.io", "storageclasses", "", name).await?;
    Ok(class.is_some_and(|class| class["allowVolumeExpansion"] == true))
}
