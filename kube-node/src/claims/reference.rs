//! Which ResourceClaims a pod references, and whether it may use them. Pure.

use k8s_openapi::api::{
    core::v1::{Container, Pod, PodResourceClaim},
    resource::v1::ResourceClaim,
};

use super::{
    book::{Entries, Key},
    checkpoint::{self, Driver, Entry},
};
use crate::{
    Error, Result,
    pod::spec::{extended_requests, pod_ref},
};

/// A device, after the name of its driver.
pub(crate) type Device<'a> = (&'a str, &'a checkpoint::Device);

/// The object behind a claim in a pod's specification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reference {
    /// What the pod calls it; nothing for the claim of its extended resources.
    pub(super) claim: Option<String>,
    pub(super) key: Key,
    /// Whether it was made for this pod.
    pub(super) is_own: bool,
}

/// The objects of all claims of a pod. One that turned out not to be needed has none.
pub(super) fn references(pod: &Pod) -> Result<Vec<Reference>> {
    let claims = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    let extended = pod.status.iter().flat_map(|status| &status.extended_resource_claim_status).map(|made| {
        Ok(Reference {
            claim: None,
            key: (pod_ref(pod).namespace, made.resource_claim_name.clone()),
            is_own: true,
        })
    });
    claims.filter_map(|claim| reference(pod, claim).transpose()).chain(extended).collect()
}

fn reference(pod: &Pod, claim: &PodResourceClaim) -> Result<Option<Reference>> {
    let whose = pod_ref(pod);
    let failed =
        |text: String| Err(Error::Failed(format!("pod \"{}/{}\"{text}", whose.namespace, whose.name)));
    let (name, is_own) = match (&claim.resource_claim_name, &claim.resource_claim_template_name) {
        (Some(name), _) => (Some(name), false),
        (None, Some(_)) => {
            let mut made = pod.status.iter().flat_map(|s| s.resource_claim_statuses.iter().flatten());
            match made.find(|made| made.name == claim.name) {
                Some(made) => (made.resource_claim_name.as_ref(), true),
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
    let key = |name: &String| (whose.namespace.clone(), name.clone());
    Ok(name.map(|name| Reference { claim: Some(claim.name.clone()), key: key(name), is_own }))
}

/// What there is to prepare of a claim, if the pod may use it.
pub(super) fn entry(pod: &Pod, reference: &Reference, claim: &ResourceClaim) -> Result<Entry> {
    let (whose, (namespace, name)) = (pod_ref(pod), reference.key.clone());
    let uid = claim.metadata.uid.clone().unwrap_or_default();
    let mut owners = claim.metadata.owner_references.iter().flatten();
    if reference.is_own && !owners.any(|owner| owner.controller == Some(true) && owner.uid == whose.uid) {
        return Err(Error::Failed(format!(
            "ResourceClaim {namespace}/{name} was not created for pod {}/{} (pod is not owner)",
            whose.namespace, whose.name
        )));
    }
    let status = claim.status.as_ref();
    let mut users = status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    if !users.any(|user| user.uid == whose.uid) {
        return Err(Error::Failed(format!(
            "pod {} ({}) is not allowed to use ResourceClaim {name} ({uid})",
            whose.name, whose.uid
        )));
    }
    let Some(allocation) = status.and_then(|status| status.allocation.as_ref()) else {
        return Err(Error::Failed(format!("ResourceClaim {name}: not allocated")));
    };
    let results = allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten());
    let drivers = results.map(|result| (result.driver.clone(), Driver::default())).collect();
    Ok(Entry { uid, name, namespace, drivers, ..Entry::default() })
}

/// What a container has of prepared claims: each with the devices that are for it.
pub(super) fn of_container<'a>(
    pod: &Pod,
    container: &Container,
    entries: &'a Entries,
) -> Result<Vec<(&'a Entry, Vec<Device<'a>>)>> {
    let mut found = Vec::new();
    for reference in references(pod)? {
        let wanted = container.resources.iter().flat_map(|resources| resources.claims.iter().flatten());
        let named = wanted.filter(|wanted| Some(&wanted.name) == reference.claim.as_ref());
        let extended = extended_requests(pod, container).filter(|_| reference.claim.is_none());
        for request in
            named.map(|one| one.request.as_deref()).chain(extended.map(|one| Some(&*one.request_name)))
        {
            let missing = || Error::not_found("prepared ResourceClaim", &reference.key.1);
            let entry = entries.get(&reference.key).ok_or_else(missing)?;
            let request = request.filter(|request| !request.is_empty());
            let is_for = |device: &checkpoint::Device| {
                request.is_none_or(|request| {
                    device.request_names.is_empty() || device.request_names.iter().any(|name| name == request)
                })
            };
            let all = entry.drivers.iter().flat_map(|(driver, state)| {
                state.devices.iter().map(move |device| (driver.as_str(), device))
            });
            found.push((entry, all.filter(|(_, device)| is_for(device)).collect()));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod() -> Pod {
        let claims = json!([{"name": "direct", "resourceClaimName": "c"}, {"name": "made", "resourceClaimTemplateName": "t"}, {"name": "none", "resourceClaimTemplateName": "t"}]);
        let made = json!([{"name": "made", "resourceClaimName": "p-made-x"}, {"name": "none"}]);
        let pod = json!({
            "metadata": {"name": "p", "namespace": "n", "uid": "u"},
            "spec": {"containers": [], "resourceClaims": claims},
            "status": {"resourceClaimStatuses": made},
        });
        from_value(pod).unwrap()
    }

    #[test]
    fn a_claim_is_an_object_by_name_or_made_for_the_pod_or_not_needed() {
        let found: Vec<_> = references(&pod()).unwrap().into_iter().map(|r| (r.key.1, r.is_own)).collect();
        assert_eq!(found, [("c".to_owned(), false), ("p-made-x".to_owned(), true)]);
    }

    #[test]
    fn a_pod_uses_only_what_is_made_or_reserved_for_it_and_allocated() {
        let check = |reference: usize, claim: Value, expected: &str| {
            let (pod, claim) = (pod(), from_value(claim).unwrap());
            let found = entry(&pod, &references(&pod).unwrap()[reference], &claim);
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
    fn a_container_gets_the_devices_of_its_extended_resources() {
        let mapping = json!({"containerName": "c", "resourceName": "example.com/gpu", "requestName": "x"});
        let made = json!({"resourceClaimName": "made", "requestMappings": [mapping]});
        let pod = json!({"metadata": {"namespace": "n"}, "status": {"extendedResourceClaimStatus": made}});
        let pod = from_value(pod).unwrap();
        let device =
            |name: &str| checkpoint::Device { request_names: vec![name.to_owned()], ..Default::default() };
        let drivers = [("d".to_owned(), Driver { devices: vec![device("x"), device("y")] })].into();
        let entries = [(("n".to_owned(), "made".to_owned()), Entry { drivers, ..Entry::default() })].into();
        let count = |name: &str| {
            let found = of_container(&pod, &from_value(json!({"name": name})).unwrap(), &entries).unwrap();
            found.iter().flat_map(|(_, devices)| devices).count()
        };
        assert_eq!((count("c"), count("other")), (1, 0));
    }

    #[test]
    fn a_container_that_names_a_request_gets_the_devices_of_that() {
        let device = |name: &str, requests: &[&str]| checkpoint::Device {
            device_name: name.to_owned(),
            request_names: requests.iter().map(|request| (*request).to_owned()).collect(),
            ..checkpoint::Device::default()
        };
        let devices = vec![device("a", &["x"]), device("b", &["y", "z"]), device("all", &[])];
        let drivers = [("d".to_owned(), Driver { devices })].into();
        let entries = [(("n".to_owned(), "c".to_owned()), Entry { drivers, ..Entry::default() })].into();
        let check = |claims: Value, expected: &[&str]| {
            let container = from_value(json!({"name": "c", "resources": {"claims": claims}})).unwrap();
            let found = of_container(&pod(), &container, &entries).unwrap();
            let found = found.iter().flat_map(|(_, devices)| devices).map(|(_, device)| &device.device_name);
            assert_eq!(found.collect::<Vec<_>>(), expected, "{claims}");
        };
        check(json!([]), &[]);
        check(json!([{"name": "direct"}]), &["a", "b", "all"]);
        check(json!([{"name": "direct", "request": "z"}]), &["b", "all"]);
        let other = from_value(json!({"name": "c", "resources": {"claims": [{"name": "made"}]}})).unwrap();
        assert!(of_container(&pod(), &other, &entries).unwrap_err().is_not_found());
    }
}
