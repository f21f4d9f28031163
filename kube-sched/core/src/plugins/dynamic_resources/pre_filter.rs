//! The DRA PreEnqueue and PreFilter: check that the pod's ResourceClaims and their DeviceClasses exist.

use k8s_openapi::api::resource::v1::{DeviceRequest, ResourceClaim};

use super::{DynamicResources, claims, extended};
use crate::framework::{Cycle, FeasibleNodes, PreEnqueue, PreFilter, Reason, Status};
use crate::pod::PodInfo;
use crate::snapshot::{Devices, GateView, allocation, claim_key, device_claim};

impl PreEnqueue for DynamicResources {
    fn pre_enqueue(&self, pod: &PodInfo, view: &GateView) -> Result<(), Status> {
        claims::pod_claims(pod, view.devices())
            .map(drop)
            .map_err(Reason::device)
            .map_err(Status::unresolvable)
    }
}

impl PreFilter for DynamicResources {
    fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
        let devices = cycle.snapshot.devices();
        for claim in
            claims::pod_claims(cycle.pod, devices).map_err(Reason::device).map_err(Status::unresolvable)?
        {
            if allocation(claim).is_none() {
                check_allocatable(claim, devices)?;
            }
        }
        // The claim of an earlier attempt may request the wrong devices for the next node, so it has to go first.
        if extended::claim_key_of(cycle.pod)
            .is_some_and(|key| devices.is_pending(&key) || devices.claim(&key).is_some())
        {
            return Err(Status::unresolvable(Reason::device("cannot schedule extended resource claim")));
        }
        Ok(FeasibleNodes::All)
    }
}

/// Checks that the claim has no allocation in flight and that its DeviceClasses exist.
fn check_allocatable(claim: &ResourceClaim, devices: &Devices) -> Result<(), Status> {
    let key = claim_key(claim);
    if devices.is_pending(&key) {
        let reason = format!("resource claim {key} is in the process of being allocated");
        return Err(Status::unresolvable(Reason::device(reason)));
    }
    let requests = device_claim(claim).into_iter().flat_map(|devices| devices.requests.iter().flatten());
    requests.into_iter().try_for_each(|request| check_classes_exist(&key, request, devices))
}

fn check_classes_exist(claim: &str, request: &DeviceRequest, devices: &Devices) -> Result<(), Status> {
    let exists = |class: &str, request: &str| match class {
        "" => Err(Status::error(format!("request {request}: unsupported request type"))),
        class if devices.class(class).is_none() => Err(Status::unresolvable(Reason::device(format!(
            "request {request}: device class {class} does not exist"
        )))),
        _ => Ok(()),
    };
    if let Some(exactly) = &request.exactly {
        return exists(&exactly.device_class_name, &request.name);
    }
    let alternatives = request.first_available.as_deref().unwrap_or_default();
    if alternatives.is_empty() {
        let reason = format!("resource claim {claim}, request {}: unknown request type", request.name);
        return Err(Status::unresolvable(Reason::device(reason)));
    }
    let mut named =
        alternatives.iter().map(|sub| (&sub.device_class_name, format!("{}/{}", request.name, sub.name)));
    named.try_for_each(|(class, name)| exists(class, &name))
}
