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
        let is_new_claim = change.kind == (GROUP, "resourceclaims") && change.old.is_none();
        let Some(claim) = change.new.filter(|_| is_new_claim) else { return Ok(Amounts::new()) };
        let classes = self.list_from_store(GROUP, "deviceclasses", "").await?;
        let classes = ExtendedResourceClasses::new(classes.iter().map(|class| &**class));
        let Some(owner) = pod_of_extended_claim(claim) else { return Ok(classes.usage([claim], |_| None)) };
        // The pod's own usage is deducted only once, so its other claims matter.
        let pod = self.lookup("", "pods", namespace, text(owner, "/name")).await?;
        let claims = self.list_from_store(GROUP, "resourceclaims", namespace).await?;
        let has_same_pod = |other: &&Value| {
            pod_of_extended_claim(other).is_some_and(|other| other["uid"] == owner["uid"])
                && other["metadata"]["name"] != claim["metadata"]["name"]
        };
        let others = || claims.iter().map(|other| &**other).filter(has_same_pod);
        let pod_named = |_: &str| pod.as_deref().cloned();
        let mut added = classes.usage(others().chain([claim]), pod_named);
        for (name, before) in classes.usage(others(), pod_named) {
            added.entry(name).and_modify(|after| *after = after.with_nanos(after.nanos() - before.nanos()));
        }
        Ok(added)
    }
}
