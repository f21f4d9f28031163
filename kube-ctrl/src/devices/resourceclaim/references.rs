//! Resolves the references between pods and ResourceClaims.

use crate::objects::pods::{self, Pod};
use crate::runner::{Key, controller_of};
use k8s_openapi::api::core::v1::{PodResourceClaim, PodResourceClaimStatus};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference, ResourceClaimSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// The annotation on a generated ResourceClaim that names its entry in the pod's `spec.resourceClaims`.
pub(super) const POD_CLAIM_NAME_ANNOTATION: &str = "resource.kubernetes.io/pod-claim-name";
/// The finalizer that keeps an allocated ResourceClaim until its devices are deallocated.
pub(super) const FINALIZER: &str = "resource.kubernetes.io/delete-protection";
/// The maximum number of entries in a ResourceClaim's `reservedFor`.
const MAX_RESERVED_FOR: usize = 256;

/// The ResourceClaim that an entry of a pod's `spec.resourceClaims` resolves to.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvedClaim<'a> {
    pub(super) name: &'a str,
    /// Whether the ResourceClaim was generated for the pod from a template.
    pub(super) generated: bool,
}

/// Whether a ResourceClaim requests admin access, which allows using devices allocated to other claims.
pub(super) fn has_admin_access(claim: &ResourceClaimSpec) -> bool {
    let requests = claim.devices.iter().flat_map(|devices| devices.requests.iter().flatten());
    requests.filter_map(|request| request.exactly.as_ref()).any(|exactly| exactly.admin_access == Some(true))
}

/// Returns the entries of a pod's `spec.resourceClaims`.
pub(super) fn pod_claim_entries(pod: &Pod) -> impl Iterator<Item = &PodResourceClaim> {
    pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten())
}

/// Resolves an entry of a pod's `spec.resourceClaims` to its ResourceClaim. Returns `None` if the claim is
/// not generated yet or not needed.
pub(super) fn resolve_claim<'a>(pod: &'a Pod, entry: &'a PodResourceClaim) -> Option<ResolvedClaim<'a>> {
    if let Some(name) = &entry.resource_claim_name {
        return Some(ResolvedClaim { name, generated: false });
    }
    let name = entry_status(pod, entry)?.resource_claim_name.as_deref()?;
    Some(ResolvedClaim { name, generated: true })
}

/// Whether the pod's status says that an entry of `spec.resourceClaims` needs no ResourceClaim.
pub(super) fn is_unneeded(pod: &Pod, entry: &PodResourceClaim) -> bool {
    entry_status(pod, entry).is_some_and(|status| status.resource_claim_name.is_none())
}

/// Finds an entry of `spec.resourceClaims` in the pod's `resourceClaimStatuses`.
fn entry_status<'a>(pod: &'a Pod, entry: &PodResourceClaim) -> Option<&'a PodResourceClaimStatus> {
    let statuses = pod.status.as_ref()?.resource_claim_statuses.as_deref()?;
    statuses.iter().find(|status| status.name == entry.name)
}

/// Returns the keys of all ResourceClaims that a pod references, including the claim for its extended resources.
pub(crate) fn claim_keys(pod: &Pod) -> Vec<Key> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let named = pod_claim_entries(pod).filter_map(|entry| resolve_claim(pod, entry));
    let mut keys: Vec<Key> = named.map(|claim| Key::new(namespace, claim.name)).collect();

    if let Some(status) = &pod.status
        && let Some(extended) = &status.extended_resource_claim_status
    {
        keys.push(Key::new(namespace, &extended.resource_claim_name));
    }
    keys
}

pub(super) fn claim_index_key(key: &Key) -> String {
    format!("claim {key}")
}

pub(super) fn template_index_key(key: &Key) -> String {
    format!("template {key}")
}

/// Returns a pod's index keys: the ResourceClaims and ResourceClaimTemplates that it references.
pub(super) fn reference_index_keys(pod: &Pod) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let templates = pod_claim_entries(pod).filter_map(|entry| entry.resource_claim_template_name.as_ref());
    let templates = templates.map(|name| template_index_key(&Key::new(namespace, name)));
    claim_keys(pod).iter().map(claim_index_key).chain(templates).collect()
}

/// Returns the ownerReference to the pod that a ResourceClaim was generated for.
pub(super) fn owning_pod(claim: &ResourceClaim) -> Option<&OwnerReference> {
    controller_of(claim).filter(|owner| owner.kind == "Pod" && owner.api_version == "v1")
}

/// Returns a ResourceClaim's index key: the UID of the pod that owns it.
pub(super) fn owner_index_keys(claim: &ResourceClaim) -> Vec<String> {
    owning_pod(claim).map(|owner| owner.uid.clone()).into_iter().collect()
}

/// Whether a ResourceClaim is controlled by this pod, compared by UID.
pub(super) fn is_owned_by_pod(pod: &Pod, claim: &ResourceClaim) -> bool {
    controller_of(claim).is_some_and(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref())
}

/// Whether a pod will never run again, and so needs no devices.
pub(super) fn is_pod_done(pod: &Pod) -> bool {
    pods::is_terminal(pod) || (pods::is_terminating(pod) && pods::node_name(pod).is_empty())
}

/// Returns a ResourceClaim's `reservedFor` entries.
pub(super) fn reserved_for(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

/// Whether a `reservedFor` entry refers to a pod.
pub(super) fn is_pod_consumer(consumer: &ResourceClaimConsumerReference) -> bool {
    consumer.api_group.as_deref().unwrap_or_default().is_empty() && consumer.resource == "pods"
}

/// Whether a ResourceClaim is allocated, is not yet reserved for this pod, and has room for another consumer.
pub(super) fn can_be_reserved(pod: &Pod, claim: &ResourceClaim) -> bool {
    let allocated = claim.status.as_ref().is_some_and(|status| status.allocation.is_some());
    let reserved =
        reserved_for(claim).iter().any(|consumer| Some(&consumer.uid) == pod.metadata.uid.as_ref());
    allocated && !reserved && reserved_for(claim).len() < MAX_RESERVED_FOR
}
