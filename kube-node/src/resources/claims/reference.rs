//! Resolves the ResourceClaims that a pod references, and checks that it may use them. Does no I/O.

use k8s_openapi::api::{
    core::v1::{Container, Pod, PodResourceClaim, ResourceClaim as ContainerClaim},
    resource::v1::ResourceClaim,
};

use super::{
    cache::{ClaimInfoMap, ClaimKey},
    checkpoint::{self, ClaimInfo, DriverState},
};
use crate::{
    Error, Result,
    pod::spec::{extended_requests, pod_ref},
};

/// A driver name and one of that driver's prepared devices.
pub(crate) type DriverDevice<'a> = (&'a str, &'a checkpoint::PreparedDevice);

/// A pod's reference to a ResourceClaim object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClaimReference {
    /// The claim's name in the pod spec, or `None` for the claim that backs extended resources.
    pub(super) claim: Option<String>,
    pub(super) key: ClaimKey,
    /// Whether the ResourceClaim was generated for this pod, which must then own it.
    pub(super) is_generated: bool,
}

/// Resolves all of a pod's `resourceClaims` to ResourceClaim objects. An entry for which no ResourceClaim had
/// to be generated is omitted.
pub(super) fn claim_references(pod: &Pod) -> Result<Vec<ClaimReference>> {
    let mut references = Vec::new();
    let claims = pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_deref());
    for claim in claims.unwrap_or_default() {
        if let Some(reference) = resolve_reference(pod, claim)? {
            references.push(reference);
        }
    }

    // The claim that backs extended resources is named only in the status.
    if let Some(status) = &pod.status
        && let Some(extended) = &status.extended_resource_claim_status
    {
        let key = ClaimKey::new(&pod_ref(pod).namespace, &extended.resource_claim_name);
        references.push(ClaimReference { claim: None, key, is_generated: true });
    }
    Ok(references)
}

fn resolve_reference(pod: &Pod, claim: &PodResourceClaim) -> Result<Option<ClaimReference>> {
    let pod_id = pod_ref(pod);
    if let Some(name) = &claim.resource_claim_name {
        let key = ClaimKey::new(&pod_id.namespace, name);
        return Ok(Some(ClaimReference { claim: Some(claim.name.clone()), key, is_generated: false }));
    }
    if claim.resource_claim_template_name.is_none() {
        return Err(Error::Failed(format!(
            "pod \"{}/{}\", spec.resourceClaim {:?}: none of the supported fields are set",
            pod_id.namespace, pod_id.name, claim.name
        )));
    }

    // The name of a claim that is generated from a template appears in the pod's status once the claim exists.
    let statuses = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.as_deref());
    let Some(generated) = statuses.unwrap_or_default().iter().find(|status| status.name == claim.name) else {
        return Err(Error::Failed(format!(
            "pod \"{}/{}\": ResourceClaim not created yet",
            pod_id.namespace, pod_id.name
        )));
    };
    let Some(name) = &generated.resource_claim_name else { return Ok(None) };
    let key = ClaimKey::new(&pod_id.namespace, name);
    Ok(Some(ClaimReference { claim: Some(claim.name.clone()), key, is_generated: true }))
}

/// Checks that the pod may use a ResourceClaim, and returns the claim's initial cache entry.
pub(super) fn validate_claim(
    pod: &Pod,
    reference: &ClaimReference,
    claim: &ResourceClaim,
) -> Result<ClaimInfo> {
    let pod_id = pod_ref(pod);
    let ClaimKey { namespace, name } = reference.key.clone();
    let uid = claim.metadata.uid.clone().unwrap_or_default();

    let owners = claim.metadata.owner_references.as_deref().unwrap_or_default();
    let is_owner = owners.iter().any(|owner| owner.controller == Some(true) && owner.uid == pod_id.uid);
    if reference.is_generated && !is_owner {
        return Err(Error::Failed(format!(
            "ResourceClaim {namespace}/{name} was not created for pod {}/{} (pod is not owner)",
            pod_id.namespace, pod_id.name
        )));
    }

    let status = claim.status.as_ref();
    let consumers = status.and_then(|status| status.reserved_for.as_deref()).unwrap_or_default();
    if !consumers.iter().any(|consumer| consumer.uid == pod_id.uid) {
        return Err(Error::Failed(format!(
            "pod {} ({}) is not allowed to use ResourceClaim {name} ({uid})",
            pod_id.name, pod_id.uid
        )));
    }

    let Some(allocation) = status.and_then(|status| status.allocation.as_ref()) else {
        return Err(Error::Failed(format!("ResourceClaim {name}: not allocated")));
    };
    let results =
        allocation.devices.as_ref().and_then(|devices| devices.results.as_deref()).unwrap_or_default();
    let drivers = results.iter().map(|result| (result.driver.clone(), DriverState::default())).collect();
    Ok(ClaimInfo { uid, name, namespace, drivers, ..ClaimInfo::default() })
}

/// Returns the entries of a container's `resources.claims`.
pub(super) fn used_claims(container: &Container) -> &[ContainerClaim] {
    container.resources.as_ref().and_then(|resources| resources.claims.as_deref()).unwrap_or_default()
}

/// Returns the prepared claims that a container uses, each with the devices for that container.
pub(super) fn container_claims<'a>(
    pod: &Pod,
    container: &Container,
    entries: &'a ClaimInfoMap,
) -> Result<Vec<(&'a ClaimInfo, Vec<DriverDevice<'a>>)>> {
    let mut found = Vec::new();
    for reference in claim_references(pod)? {
        for request in used_requests(pod, container, &reference) {
            let Some(entry) = entries.get(&reference.key) else {
                return Err(Error::not_found("prepared ResourceClaim", &reference.key.name));
            };
            found.push((entry, devices_of_request(entry, request).collect()));
        }
    }
    Ok(found)
}

/// Returns the names of a claim's requests that a container uses. `None` stands for the whole claim.
fn used_requests<'a>(
    pod: &'a Pod,
    container: &'a Container,
    reference: &ClaimReference,
) -> Vec<Option<&'a str>> {
    match &reference.claim {
        Some(name) => used_claims(container)
            .iter()
            .filter(|used| used.name == *name)
            .map(|used| used.request.as_deref())
            .collect(),
        None => {
            extended_requests(pod, container).map(|mapping| Some(mapping.request_name.as_str())).collect()
        }
    }
}

/// Returns the prepared devices that satisfy one request of a claim, or all of them if no request is named.
pub(super) fn devices_of_request<'a>(
    entry: &'a ClaimInfo,
    request: Option<&str>,
) -> impl Iterator<Item = DriverDevice<'a>> {
    let request = request.filter(|request| !request.is_empty());
    let all = entry
        .drivers
        .iter()
        .flat_map(|(driver, state)| state.devices.iter().map(move |device| (driver.as_str(), device)));
    all.filter(move |(_, device)| {
        let names = &device.request_names;
        request.is_none_or(|request| names.is_empty() || names.iter().any(|name| name == request))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod() -> Pod {
        let claims = json!([{"name": "direct", "resourceClaimName": "c"}, {"name": "made", "resourceClaimTemplateName": "t"}, {"name": "none", "resourceClaimTemplateName": "t"}]);
        let generated = json!([{"name": "made", "resourceClaimName": "p-made-x"}, {"name": "none"}]);
        let pod = json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"containers": [], "resourceClaims": claims},
            "status": {"resourceClaimStatuses": generated},
        });
        from_value(pod).unwrap()
    }

    #[test]
    fn claim_references_resolve_by_name_or_generated_status() {
        let found: Vec<_> =
            claim_references(&pod()).unwrap().into_iter().map(|r| (r.key.name, r.is_generated)).collect();
        assert_eq!(found, [("c".to_owned(), false), ("p-made-x".to_owned(), true)]);
    }

    #[test]
    fn claim_must_be_owned_reserved_and_allocated() {
        let check = |reference: usize, claim: Value, expected: &str| {
            let pod = pod();
            let claim = from_value(claim).unwrap();
            let found = validate_claim(&pod, &claim_references(&pod).unwrap()[reference], &claim);
            let found =
                found.map_or_else(|error| error.to_string(), |entry| format!("{:?}", entry.drivers.keys()));
            assert!(found.contains(expected), "{found}");
        };
        let users = json!([{"resource": "pods", "name": "p", "uid": "u"}]);
        let results = json!([{"driver": "gpu.example.com", "pool": "n1", "device": "0", "request": "r"}]);
        let status = json!({"reservedFor": users, "allocation": {"devices": {"results": results}}});
        check(0, json!({"spec": {}, "status": status}), "gpu.example.com");
        check(1, json!({"spec": {}, "status": status}), "was not created for pod n/p (pod is not owner)");
        check(0, json!({"spec": {}, "status": {"reservedFor": users}}), "ResourceClaim c: not allocated");
        check(0, json!({"spec": {}}), "pod p (u) is not allowed to use ResourceClaim c");
    }

    #[test]
    fn container_gets_devices_of_extended_resource_claim() {
        let mapping = json!({"containerName": "c", "resourceName": "example.com/gpu", "requestName": "x"});
        let generated = json!({"resourceClaimName": "made", "requestMappings": [mapping]});
        let pod =
            json!({"metadata": {"namespace": "n"}, "status": {"extendedResourceClaimStatus": generated}});
        let pod = from_value(pod).unwrap();
        let device = |name: &str| checkpoint::PreparedDevice {
            request_names: vec![name.to_owned()],
            ..Default::default()
        };
        let drivers = [("d".to_owned(), DriverState { devices: vec![device("x"), device("y")] })].into();
        let entries = [(ClaimKey::new("n", "made"), ClaimInfo { drivers, ..ClaimInfo::default() })].into();
        let count = |name: &str| {
            let found =
                container_claims(&pod, &from_value(json!({"name": name})).unwrap(), &entries).unwrap();
            found.iter().flat_map(|(_, devices)| devices).count()
        };
        assert_eq!((count("c"), count("other")), (1, 0));
    }

    #[test]
    fn container_claim_with_request_name_gets_only_matching_devices() {
        let device = |name: &str, requests: &[&str]| checkpoint::PreparedDevice {
            device_name: name.to_owned(),
            request_names: requests.iter().map(|request| (*request).to_owned()).collect(),
            ..checkpoint::PreparedDevice::default()
        };
        let devices = vec![device("a", &["x"]), device("b", &["y", "z"]), device("all", &[])];
        let drivers = [("d".to_owned(), DriverState { devices })].into();
        let entries = [(ClaimKey::new("n", "c"), ClaimInfo { drivers, ..ClaimInfo::default() })].into();
        let check = |claims: Value, expected: &[&str]| {
            let container = from_value(json!({"name": "c", "resources": {"claims": claims}})).unwrap();
            let found = container_claims(&pod(), &container, &entries).unwrap();
            let found = found.iter().flat_map(|(_, devices)| devices).map(|(_, device)| &device.device_name);
            assert_eq!(found.collect::<Vec<_>>(), expected, "{claims}");
        };
        check(json!([]), &[]);
        check(json!([{"name": "direct"}]), &["a", "b", "all"]);
        check(json!([{"name": "direct", "request": "z"}]), &["b", "all"]);
        let other = from_value(json!({"name": "c", "resources": {"claims": [{"name": "made"}]}})).unwrap();
        assert!(container_claims(&pod(), &other, &entries).unwrap_err().is_not_found());
    }
}
