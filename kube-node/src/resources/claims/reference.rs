//! Resolves the ResourceClaims that a pod references, and checks that it may use them. Does no I/O.

use k8s_openapi::api::{
    core::v1::{Container, Pod, PodResourceClaim},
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
    let claims = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    let extended =
        pod.status.iter().flat_map(|status| &status.extended_resource_claim_status).map(|generated| {
            Ok(ClaimReference {
                claim: None,
                key: (pod_ref(pod).namespace, generated.resource_claim_name.clone()),
                is_generated: true,
            })
        });
    claims.filter_map(|claim| resolve_reference(pod, claim).transpose()).chain(extended).collect()
}

fn resolve_reference(pod: &Pod, claim: &PodResourceClaim) -> Result<Option<ClaimReference>> {
    let pod_id = pod_ref(pod);
    let failed =
        |text: String| Err(Error::Failed(format!("pod \"{}/{}\"{text}", pod_id.namespace, pod_id.name)));
    let (name, is_generated) = match (&claim.resource_claim_name, &claim.resource_claim_template_name) {
        (Some(name), _) => (Some(name), false),
        (None, Some(_)) => {
            let mut generated = pod.status.iter().flat_map(|s| s.resource_claim_statuses.iter().flatten());
            match generated.find(|generated| generated.name == claim.name) {
                Some(generated) => (generated.resource_claim_name.as_ref(), true),
                None => return failed(": ResourceClaim not created yet".to_owned()),
            }
        }
        (None, None) => {
            return failed(format!(
                ", spec.resourceClaim {:?}: none of the supported fields are set",
                claim.name
            ));
        }
    };
    let key = |name: &String| (pod_id.namespace.clone(), name.clone());
    Ok(name.map(|name| ClaimReference { claim: Some(claim.name.clone()), key: key(name), is_generated }))
}

/// Checks that the pod may use a ResourceClaim, and returns the claim's initial cache entry.
pub(super) fn validate_claim(
    pod: &Pod,
    reference: &ClaimReference,
    claim: &ResourceClaim,
) -> Result<ClaimInfo> {
    let pod_id = pod_ref(pod);
    let (namespace, name) = reference.key.clone();
    let uid = claim.metadata.uid.clone().unwrap_or_default();
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if reference.is_generated
        && !owners.any(|owner| owner.controller == Some(true) && owner.uid == pod_id.uid)
    {
        return Err(Error::Failed(format!(
            "ResourceClaim {namespace}/{name} was not created for pod {}/{} (pod is not owner)",
            pod_id.namespace, pod_id.name
        )));
    }
    let status = claim.status.as_ref();
    let mut users = status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    if !users.any(|user| user.uid == pod_id.uid) {
        return Err(Error::Failed(format!(
            "pod {} ({}) is not allowed to use ResourceClaim {name} ({uid})",
            pod_id.name, pod_id.uid
        )));
    }
    let Some(allocation) = status.and_then(|status| status.allocation.as_ref()) else {
        return Err(Error::Failed(format!("ResourceClaim {name}: not allocated")));
    };
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    let drivers = results.map(|result| (result.driver.clone(), DriverState::default())).collect();
    Ok(ClaimInfo { uid, name, namespace, drivers, ..ClaimInfo::default() })
}

/// Returns the prepared claims that a container uses, each with the devices for that container.
pub(super) fn container_claims<'a>(
    pod: &Pod,
    container: &Container,
    entries: &'a ClaimInfoMap,
) -> Result<Vec<(&'a ClaimInfo, Vec<DriverDevice<'a>>)>> {
    let mut found = Vec::new();
    for reference in claim_references(pod)? {
        let requested = container.resources.iter().flat_map(|resources| resources.claims.iter().flatten());
        let named = requested.filter(|requested| Some(&requested.name) == reference.claim.as_ref());
        let extended = extended_requests(pod, container).filter(|_| reference.claim.is_none());
        for request in
            named.map(|item| item.request.as_deref()).chain(extended.map(|item| Some(&*item.request_name)))
        {
            let missing = || Error::not_found("prepared ResourceClaim", &reference.key.1);
            let entry = entries.get(&reference.key).ok_or_else(missing)?;
            found.push((entry, devices_of_request(entry, request).collect()));
        }
    }
    Ok(found)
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
            claim_references(&pod()).unwrap().into_iter().map(|r| (r.key.1, r.is_generated)).collect();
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
        let entries =
            [(("n".to_owned(), "made".to_owned()), ClaimInfo { drivers, ..ClaimInfo::default() })].into();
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
        let entries =
            [(("n".to_owned(), "c".to_owned()), ClaimInfo { drivers, ..ClaimInfo::default() })].into();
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
