//! The DRA PreBind: writes each claim's allocation and `reservedFor` entry before the pod is bound.

use async_trait::async_trait;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{DynamicResources, claims, conditions};
use crate::Error;
use crate::framework::{Binding, PreBind};
use crate::pod::PodInfo;
use crate::request::UntypedApi;
use crate::snapshot::{PlannedClaim, allocation, claim_key};

/// The finalizer that protects allocated claims from deletion.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The number of attempts to update a claim on conflicts, as in upstream.
const MAX_ATTEMPTS: usize = 5;

#[async_trait]
impl PreBind for DynamicResources {
    async fn pre_bind(&self, client: &Client, binding: &Binding<'_>) -> Result<(), Error> {
        let planned = binding.devices.map_or(&[][..], |plan| plan.claims.as_slice());
        for claim in planned {
            bind_claim(client, claim, binding.pod).await?;
        }
        let deadline = Instant::now() + self.binding_timeout;
        for claim in planned {
            conditions::wait_until_met(client, claim, binding.pod, deadline).await?;
        }
        Ok(())
    }
}

/// Writes the claim's allocation and adds the pod to its `reservedFor`, retrying on conflicts.
async fn bind_claim(client: &Client, planned: &PlannedClaim, pod: &PodInfo) -> Result<(), Error> {
    let key = claim_key(&planned.claim);
    let name = key.rsplit('/').next().unwrap_or_default();
    let claims = UntypedApi::device_claims(client, pod.namespace());
    let mut claim = (*planned.claim).clone();
    for attempt in 1..=MAX_ATTEMPTS {
        match patch_claim(&claims, &claim, planned, pod).await {
            Err(Error::Conflict(_)) if attempt < MAX_ATTEMPTS => {}
            outcome => return outcome,
        }
        let latest = claims.get(name).await.and_then(|text| decode_claim(&text));
        claim = latest.map_err(|error| Error::from_api(&key, error))?;
        if claim.metadata.uid != planned.claim.metadata.uid {
            return Err(Error::Gone(key.to_string()));
        }
    }
    Ok(())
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
        let finalizers = claim.metadata.finalizers.as_deref().unwrap_or_default();
        if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
            let all: Vec<_> = finalizers.iter().map(String::as_str).chain([FINALIZER]).collect();
            let patch = json!({"metadata": {"resourceVersion": version, "finalizers": all}});
            let response =
                claims.merge_patch_returning(name, patch).await.and_then(|text| decode_claim(&text));
            version = response.map_err(failed)?.metadata.resource_version;
        }
        status["allocation"] = json!(planned);
    }
    let patch = json!({"metadata": {"resourceVersion": version}, "status": status});
    let response = claims.merge_patch_status(name, patch).await.map_err(failed)?;
    // Once the claim's status is written, its devices stay allocated even if binding the pod fails.
    let written = decode_claim(&response).ok().and_then(|claim| claim.metadata.resource_version).or(version);
    _ = planned.written.set(written.unwrap_or_default());
    Ok(())
}

/// Returns the claim's `reservedFor` entries with the pod appended.
fn reserved_for_with_pod(claim: &ResourceClaim, pod: &PodInfo) -> Vec<Value> {
    let reserved =
        claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default();
    let ours = json!({"resource": "pods", "name": pod.name(), "uid": &*pod.uid});
    reserved.iter().map(|consumer| json!(consumer)).chain([ours]).collect()
}

pub(super) fn decode_claim(text: &str) -> kube::Result<ResourceClaim> {
    serde_json::from_str(text).map_err(kube::Error::SerdeError)
}
