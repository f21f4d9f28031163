//! In-flight DRA allocations, which are decided but not yet observed from the API server.

use std::sync::{Arc, OnceLock};

use k8s_openapi::api::core::v1::PodExtendedResourceClaimStatus;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};

/// The ResourceClaims to allocate and reserve before a pod is bound.
#[derive(Debug, Clone, Default)]
pub struct DevicePlan {
    /// The claims that are not reserved for the pod yet.
    pub claims: Vec<PlannedClaim>,
    /// The pod status to write if devices back the pod's extended resources. The claim that it names is among
    /// [`claims`](Self::claims), and has to be created first.
    pub extended_resources: Option<PodExtendedResourceClaimStatus>,
}

/// A ResourceClaim that is to be reserved for a pod.
#[derive(Debug, Clone)]
pub struct PlannedClaim {
    /// The claim as it was when the pod's node was chosen.
    pub claim: Arc<ResourceClaim>,
    /// The allocation to write, if the claim is not allocated yet.
    pub allocation: Option<AllocationResult>,
    /// The claim's resourceVersion after the allocation was written to the API server; set during PreBind.
    pub written: Arc<OnceLock<String>>,
}

/// An allocation that the API server has not confirmed yet.
#[derive(Debug, Clone)]
pub(super) struct PendingAllocation {
    pub(super) pod: Arc<str>,
    /// The claim's UID; `None` for a claim that is yet to be created.
    uid: Option<String>,
    pub(super) allocation: AllocationResult,
    written: Arc<OnceLock<String>>,
}

impl PendingAllocation {
    pub(super) fn new(pod: &Arc<str>, planned: &PlannedClaim, allocation: AllocationResult) -> Self {
        let uid = planned.claim.metadata.uid.clone();
        let written = Arc::clone(&planned.written);
        Self { pod: Arc::clone(pod), uid, allocation, written }
    }

    /// Whether the allocation has been written to the API server.
    pub(super) fn is_written(&self) -> bool {
        self.written.get().is_some()
    }

    /// Whether the observed claim supersedes this allocation: it is allocated, recreated, or at least as new
    /// as the write.
    pub(super) fn is_superseded_by(&self, claim: &ResourceClaim) -> bool {
        let allocated = claim.status.as_ref().is_some_and(|status| status.allocation.is_some());
        let is_recreated = self.uid.is_some() && claim.metadata.uid != self.uid;
        allocated || is_recreated || self.is_write_observed(claim)
    }

    fn is_write_observed(&self, claim: &ResourceClaim) -> bool {
        // Comparing resourceVersions numerically is allowed since Kubernetes 1.35.
        let Some(Ok(written)) = self.written.get().map(|version| version.parse::<u64>()) else {
            return false;
        };
        let observed =
            claim.metadata.resource_version.as_deref().and_then(|version| version.parse::<u64>().ok());
        observed.is_some_and(|observed| observed >= written)
    }
}
