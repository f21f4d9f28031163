//! Resolves the ResourceClaims that a pod references.

use std::sync::Arc;

use k8s_openapi::api::core::v1::PodResourceClaim;
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequestAllocationResult, ResourceClaim};

use crate::framework::{Reason, Status};
use crate::pod::PodInfo;
use crate::snapshot::Devices;

/// A resolved reference from a pod to a ResourceClaim.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClaimReference {
    /// The claim's `namespace/name` key.
    key: String,
    /// Whether the claim was generated from a template, and so must be owned by the pod.
    owned: bool,
}

/// The reasons why a pod's claims make it unschedulable, worded as upstream's.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClaimError {
    #[error("pod \"{pod}\": ResourceClaim not created yet")]
    NotCreated { pod: Arc<str> },
    #[error("pod \"{pod}\", spec.resourceClaim {entry:?}: none of the supported fields are set")]
    NoSource { pod: Arc<str>, entry: String },
    #[error("could not find resource claim {key:?}")]
    NotFound { key: String },
    #[error("resourceclaim {name:?} is being deleted")]
    Deleting { name: String },
    #[error("ResourceClaim {key} was not created for pod {pod} (pod is not owner)")]
    NotOwned { key: String, pod: Arc<str> },
}

impl From<ClaimError> for Status {
    fn from(error: ClaimError) -> Self {
        Self::unresolvable(Reason::device(error.to_string()))
    }
}

fn references(pod: &PodInfo) -> &[PodResourceClaim] {
    pod.spec().and_then(|spec| spec.resource_claims.as_deref()).unwrap_or_default()
}

/// Whether the pod references any ResourceClaims.
pub(super) fn has_claims(pod: &PodInfo) -> bool {
    !references(pod).is_empty()
}

/// Resolves an entry of `spec.resourceClaims`; `None` if the pod's status says that no claim is needed.
fn resolve_reference(
    pod: &PodInfo,
    reference: &PodResourceClaim,
) -> Result<Option<ClaimReference>, ClaimError> {
    let namespace = pod.namespace();
    if let Some(name) = &reference.resource_claim_name {
        return Ok(Some(ClaimReference { key: format!("{namespace}/{name}"), owned: false }));
    }
    if reference.resource_claim_template_name.is_none() {
        return Err(ClaimError::NoSource { pod: pod.key.clone(), entry: reference.name.clone() });
    }

    // The controller that generates a claim from its template records the name in the pod's status.
    let statuses = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.as_deref());
    let Some(status) = statuses.unwrap_or_default().iter().find(|status| status.name == reference.name)
    else {
        return Err(ClaimError::NotCreated { pod: pod.key.clone() });
    };
    let Some(name) = &status.resource_claim_name else { return Ok(None) };
    Ok(Some(ClaimReference { key: format!("{namespace}/{name}"), owned: true }))
}

/// Whether the pod uses the claim `namespace/name`.
pub(super) fn uses(pod: &PodInfo, claim: &str) -> bool {
    let mut all = references(pod).iter().filter_map(|reference| resolve_reference(pod, reference).ok()?);
    all.any(|reference| reference.key == claim)
}

/// Returns the pod's ResourceClaims, or the reason why they make it unschedulable.
pub(super) fn pod_claims<'a>(
    pod: &PodInfo,
    devices: &'a Devices,
) -> Result<Vec<&'a Arc<ResourceClaim>>, ClaimError> {
    let mut claims = Vec::new();
    for reference in references(pod) {
        let Some(ClaimReference { key, owned }) = resolve_reference(pod, reference)? else { continue };
        let Some(claim) = devices.claim(&key) else { return Err(ClaimError::NotFound { key }) };
        if claim.metadata.deletion_timestamp.is_some() {
            return Err(ClaimError::Deleting { name: key.rsplit('/').next().unwrap_or_default().to_owned() });
        }
        let mut owners = claim.metadata.owner_references.iter().flatten();
        if owned && !owners.any(|owner| owner.controller == Some(true) && *owner.uid == *pod.uid) {
            return Err(ClaimError::NotOwned { key, pod: pod.key.clone() });
        }
        claims.push(claim);
    }
    Ok(claims)
}

/// Whether the claim is reserved for the pod.
pub(super) fn is_reserved_for(claim: &ResourceClaim, pod: &PodInfo) -> bool {
    let reserved = claim.status.as_ref().and_then(|status| status.reserved_for.as_deref());
    reserved.unwrap_or_default().iter().any(|consumer| *consumer.uid == *pod.uid)
}

pub(super) fn results(allocation: &AllocationResult) -> impl Iterator<Item = &DeviceRequestAllocationResult> {
    allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten())
}

/// Whether any allocated device has binding conditions.
pub(super) fn has_binding_conditions(allocation: Option<&AllocationResult>) -> bool {
    let Some(allocation) = allocation else { return false };
    results(allocation)
        .any(|result| result.binding_conditions.as_ref().is_some_and(|names| !names.is_empty()))
}
