//! The DRA PreBind: writes each claim's allocation and `reservedFor` entry before the pod is bound.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use kube::Client;
use serde_json::json;
use tokio::time::Instant;

use super::{DynamicResources, claims, conditions};
use crate::Error;
use crate::framework::{Binding, PreBind};
use crate::pod::PodInfo;
use crate::request::{MAX_ATTEMPTS, UntypedApi, decode};
use crate::snapshot::{DevicePlan, PlannedClaim, allocation, claim_key};

/// The finalizer that protects allocated claims from deletion.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

#[async_trait]
impl PreBind for DynamicResources {
    async fn pre_bind(&self, client: &Client, binding: &Binding<'_>) -> Result<(), Error> {
        let Some(plan) = binding.devices else { return Ok(()) };
        let bound = bind_claims(client, plan, binding.pod, self.binding_timeout).await;
        bound.map_err(|error| error.requeue_if_gone(Error::Claims))
    }
}

async fn bind_claims(
    client: &Client,
    plan: &DevicePlan,
    pod: &PodInfo,
    timeout: Duration,
) -> Result<(), Error> {
    let extended = plan.extended_resources.as_ref();
    for planned in &plan.claims {
        let name = planned.claim.metadata.name.as_ref();
        if extended.is_some_and(|status| name == Some(&status.resource_claim_name)) {
            // So far this claim exists only in the plan.
            let created = create_claim(client, planned, pod).await?;
            bind_claim(client, &created, pod).await?;
        } else {
            bind_claim(client, planned, pod).await?;
        }
    }

    if let Some(status) = extended {
        let patch =
            json!({"metadata": {"uid": &*pod.uid}, "status": {"extendedResourceClaimStatus": status}});
        let patched = UntypedApi::pods(client, pod.namespace()).merge_patch_status(pod.name(), patch).await;
        patched.map_err(|error| Error::from_api(&pod.key, error))?;
    }

    let deadline = Instant::now() + timeout;
    for planned in &plan.claims {
        conditions::wait_until_met(client, planned, pod, deadline).await?;
    }
    Ok(())
}

/// Creates the claim for the pod's extended resources, and returns its plan with the stored object.
async fn create_claim(client: &Client, planned: &PlannedClaim, pod: &PodInfo) -> Result<PlannedClaim, Error> {
    let mut claim = ResourceClaim::clone(&planned.claim);
    claim.metadata.finalizers = Some(vec![FINALIZER.to_owned()]);
    let body = json!(claim);
    let created = UntypedApi::device_claims(client, pod.namespace()).create(&body).await;
    let created = created
        .and_then(|text| decode(&text))
        .map_err(|error| Error::from_api(&claim_key(&planned.claim), error))?;
    Ok(PlannedClaim { claim: Arc::new(created), ..planned.clone() })
}

/// Writes the claim's allocation and adds the pod to its `reservedFor`, retrying on conflicts.
async fn bind_claim(client: &Client, planned: &PlannedClaim, pod: &PodInfo) -> Result<(), Error> {
    let key = claim_key(&planned.claim);
    let name = key.rsplit('/').next().unwrap_or_default();
    let claims = UntypedApi::device_claims(client, pod.namespace());
    let mut claim = (*planned.claim).clone();
    for _ in 1..MAX_ATTEMPTS {
        match patch_claim(&claims, &claim, planned, pod).await {
            Err(Error::Conflict(_)) => {}
            outcome => return outcome,
        }

        let latest = claims.get(name).await.and_then(|text| decode::<ResourceClaim>(&text));
        claim = latest.map_err(|error| Error::from_api(&key, error))?;
        if claim.metadata.uid != planned.claim.metadata.uid {
            return Err(Error::Gone(key.to_string()));
        }
    }

    // A conflict in the last attempt is the caller's error.
    patch_claim(&claims, &claim, planned, pod).await
}

/// Makes one attempt to update the claim. Fails with a conflict if its resourceVersion has changed.
async fn patch_claim(
    claims: &UntypedApi<'_>,
    claim: &ResourceClaim,
    planned: &PlannedClaim,
    pod: &PodInfo,
) -> Result<(), Error> {
    let key = claim_key(claim);
    let name = key.rsplit('/').next().unwrap_or_default();
    let failed = |error| Error::from_api(&key, error);
    if claim.metadata.deletion_timestamp.is_some() {
        return Err(Error::Claims(format!("claim {key} got deleted in the meantime")));
    }
    if claims::is_reserved_for(claim, pod) {
        return Ok(());
    }

    let mut version = claim.metadata.resource_version.clone();
    let mut status = json!({"reservedFor": reserved_for_with_pod(claim, pod)});
    if let Some(planned) = &planned.allocation {
        if allocation(claim).is_some() {
            return Err(Error::Claims(format!("claim {key} got allocated elsewhere in the meantime")));
        }

        // A status update cannot change the metadata, so the finalizer takes a request of its own.
        let finalizers = claim.metadata.finalizers.as_deref().unwrap_or_default();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            let all: Vec<_> = finalizers.iter().map(String::as_str).chain([FINALIZER]).collect();
            let patch = json!({"metadata": {"resourceVersion": version, "finalizers": all}});
            let response = claims
                .merge_patch_returning(name, patch)
                .await
                .and_then(|text| decode::<ResourceClaim>(&text));
            version = response.map_err(failed)?.metadata.resource_version;
        }
        status["allocation"] = json!(planned);
    }

    let patch = json!({"metadata": {"resourceVersion": version}, "status": status});
    let response = claims.merge_patch_status(name, patch).await.map_err(failed)?;
    // Once the claim's status is written, its devices stay allocated even if binding the pod fails.
    // The write has succeeded, so a response that does not decode is no error: the version before it stands in.
    let written = match decode::<ResourceClaim>(&response) {
        Ok(updated) => updated.metadata.resource_version.or(version),
        Err(_) => version,
    };
    // If a version is set already, the allocation counts as written either way.
    _ = planned.written.set(written.unwrap_or_default());
    Ok(())
}

/// Returns the claim's `reservedFor` entries with the pod appended.
fn reserved_for_with_pod(claim: &ResourceClaim, pod: &PodInfo) -> Vec<ResourceClaimConsumerReference> {
    let mut reserved =
        claim.status.as_ref().and_then(|status| status.reserved_for.clone()).unwrap_or_default();
    reserved.push(ResourceClaimConsumerReference {
        api_group: None,
        resource: "pods".to_owned(),
        name: pod.name().to_owned(),
        uid: pod.uid.to_string(),
    });
    reserved
}
