//! Looks up what a new ResourceClaim adds to the usage of extended resources.

use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use kube_api_values::quota::{ExtendedResourceClasses, pod_of_extended_claim};
use kube_api_values::totals::Amounts;
use serde_json::Value;

use crate::policy::admission::quota::QuotaObjectChange;
use crate::registry::Registry;

const GROUP: &str = "resource.k8s.io";

impl Registry {
    /// Returns the extended resources to charge if `change` creates a ResourceClaim. A claim's spec is immutable,
    /// and the quota controller releases the usage of a deleted claim.
    pub(super) async fn extended_resource_usage(
        &self,
        namespace: &str,
        change: &QuotaObjectChange<'_>,
    ) -> Result<Amounts> {
        if change.kind != (GROUP, "resourceclaims") || change.old.is_some() {
            return Ok(Amounts::new());
        }
        let Some(claim) = change.new else { return Ok(Amounts::new()) };

        let classes = self.list_from_store(GROUP, "deviceclasses", "").await?;
        let classes = ExtendedResourceClasses::new(classes.iter().map(|class| &**class));
        let Some(owner) = pod_of_extended_claim(claim) else { return Ok(classes.usage([claim], |_| None)) };

        // The pod's own usage is deducted only once, so its other claims matter.
        let pod = self.lookup("", "pods", namespace, text(owner, "/name")).await?;
        let claims = self.list_from_store(GROUP, "resourceclaims", namespace).await?;
        let other_claims: Vec<&Value> = claims
            .iter()
            .map(|other| &**other)
            .filter(|other| {
                is_claim_of(other, owner) && other["metadata"]["name"] != claim["metadata"]["name"]
            })
            .collect();

        // The new claim adds the difference between the usage with it and without it.
        let all_claims = other_claims.iter().copied().chain([claim]);
        let mut added = classes.usage(all_claims, |_| pod.as_deref().cloned());
        for (name, before) in classes.usage(other_claims, |_| pod.as_deref().cloned()) {
            if let Some(after) = added.get_mut(&name) {
                *after = after.with_nanos(after.nanos() - before.nanos());
            }
        }
        Ok(added)
    }
}

/// Whether a claim was created for the extended resources of the pod that the owner reference names.
fn is_claim_of(claim: &Value, pod_reference: &Value) -> bool {
    pod_of_extended_claim(claim).is_some_and(|owner| owner["uid"] == pod_reference["uid"])
}
