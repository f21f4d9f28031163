//! The DRA PreEnqueue and PreFilter: check that the pod's ResourceClaims and their DeviceClasses exist.

use k8s_openapi::api::resource::v1::{DeviceRequest, ResourceClaim};

use super::{DynamicResources, claims, extended};
use crate::framework::{Cycle, FeasibleNodes, PreEnqueue, PreFilter, Reason, Status};
use crate::pod::PodInfo;
use crate::snapshot::{Devices, GateView, allocation, claim_key, device_claim};

impl PreEnqueue for DynamicResources {
    fn pre_enqueue(&self, pod: &PodInfo, view: &GateView) -> Result<(), Status> {
        claims::pod_claims(pod, view.devices())?;
        Ok(())
    }
}

impl PreFilter for DynamicResources {
    fn pre_filter(&self, cycle: &Cycle<'_>) -> Result<FeasibleNodes, Status> {
        let devices = cycle.snapshot.devices();
        for claim in claims::pod_claims(cycle.pod, devices)? {
            if allocation(claim).is_none() {
                check_allocatable(claim, devices)?;
            }
        }

        // The claim of an earlier attempt may request the wrong devices for the next node, so it has to go first.
        if let Some(key) = extended::claim_key_of(cycle.pod)
            && (devices.is_pending(&key) || devices.claim(&key).is_some())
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

    for request in device_claim(claim).and_then(|spec| spec.requests.as_deref()).unwrap_or_default() {
        check_classes_exist(&key, request, devices)?;
    }
    Ok(())
}

fn check_classes_exist(claim: &str, request: &DeviceRequest, devices: &Devices) -> Result<(), Status> {
    if let Some(exactly) = &request.exactly {
        return check_class_exists(&exactly.device_class_name, &request.name, devices);
    }

    let subrequests = request.first_available.as_deref().unwrap_or_default();
    if subrequests.is_empty() {
        let reason = format!("resource claim {claim}, request {}: unknown request type", request.name);
        return Err(Status::unresolvable(Reason::device(reason)));
    }
    for subrequest in subrequests {
        let name = format!("{}/{}", request.name, subrequest.name);
        check_class_exists(&subrequest.device_class_name, &name, devices)?;
    }
    Ok(())
}

fn check_class_exists(class: &str, request: &str, devices: &Devices) -> Result<(), Status> {
    if class.is_empty() {
        return Err(Status::error(format!("request {request}: unsupported request type")));
    }
    if devices.class(class).is_none() {
        let reason = format!("request {request}: device class {class} does not exist");
        return Err(Status::unresolvable(Reason::device(reason)));
    }
    Ok(())
}
