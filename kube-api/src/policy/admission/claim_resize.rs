//! PersistentVolumeClaimResize: only claims grow whose class allows it.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::text;
use serde_json::Value;

use super::{Admission, Operation, Review};
use crate::quantity::Quantity;

const CLASS: &str = "/metadata/annotations/volume.beta.kubernetes.io~1storage-class";

#[derive(Debug)]
pub(super) struct ClaimResize;

fn size(claim: &Value) -> i128 {
    let size = text(claim, "/spec/resources/requests/storage").parse::<Quantity>();
    size.map(Quantity::nanos).unwrap_or_default()
}

fn class(claim: &Value) -> &str {
    match text(claim, CLASS) {
        "" => text(claim, "/spec/storageClassName"),
        annotated => annotated,
    }
}

#[async_trait]
impl Admission for ClaimResize {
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
        if size(new) <= size(old) {
            return Ok(());
        }
        let refuse = |detail: &str| Err(Error::forbidden(review.target(), detail));
        if text(old, "/status/phase") != "Bound" {
            return refuse("Only bound persistent volume claims can be expanded");
        }
        let name = class(new);
        let class = match name == class(old) && !name.is_empty() {
            true => lookup.get("storage.k8s.io", "storageclasses", "", name).await?,
            false => None,
        };
        if class.is_some_and(|class| class["allowVolumeExpansion"] == true) {
            return Ok(());
        }
        refuse(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
        )
    }
}
