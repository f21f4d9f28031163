//! Device binding conditions: the pod is bound only after the drivers report its allocated devices as ready.

use std::time::Duration;

use k8s_openapi::api::resource::v1::{DeviceRequestAllocationResult, ResourceClaim};
use kube::Client;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::claims::{has_binding_conditions, results};
use crate::Error;
use crate::pod::PodInfo;
use crate::request::{UntypedApi, decode};
use crate::snapshot::{PlannedClaim, allocation, claim_key};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The state of a claim's binding conditions.
enum Readiness {
    Ready,
    Waiting,
    Deallocated,
    /// A binding failure condition is true.
    Failed,
}

fn readiness(claim: &ResourceClaim) -> Readiness {
    let Some(allocation) = allocation(claim) else { return Readiness::Deallocated };

    let mut readiness = Readiness::Ready;
    for result in results(allocation) {
        if result.binding_failure_conditions.iter().flatten().any(|name| is_true(claim, result, name)) {
            return Readiness::Failed;
        }
        if !result.binding_conditions.iter().flatten().all(|name| is_true(claim, result, name)) {
            readiness = Readiness::Waiting;
        }
    }
    readiness
}

/// Whether the driver reports the condition `name` as true for an allocated device.
fn is_true(claim: &ResourceClaim, result: &DeviceRequestAllocationResult, name: &str) -> bool {
    let reported = claim.status.as_ref().and_then(|status| status.devices.as_deref()).unwrap_or_default();
    let of_device = reported.iter().filter(|status| {
        status.driver == result.driver
            && status.pool == result.pool
            && status.device == result.device
            && status.share_id == result.share_id
    });
    let mut conditions = of_device.flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == name && condition.status == "True")
}

/// Waits until a claim's binding conditions are met. On failure or timeout it removes the pod from the
/// claim's `reservedFor`, so that other devices can be allocated.
pub(super) async fn wait_until_met(
    client: &Client,
    planned: &PlannedClaim,
    pod: &PodInfo,
    deadline: Instant,
) -> Result<(), Error> {
    if !has_binding_conditions(planned.allocation.as_ref().or(allocation(&planned.claim))) {
        return Ok(());
    }

    let key = claim_key(&planned.claim);
    let claims = UntypedApi::device_claims(client, pod.namespace());
    let start = Instant::now();
    let name = planned.claim.metadata.name.as_deref().unwrap_or_default();
    let failed = |error| Error::from_api(&key, error);
    loop {
        let claim = claims.get(name).await.and_then(|text| decode::<ResourceClaim>(&text)).map_err(failed)?;
        let reason = match readiness(&claim) {
            Readiness::Ready => return Ok(()),
            Readiness::Waiting if Instant::now() < deadline => {
                sleep((start.elapsed() / 2).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
                continue;
            }
            Readiness::Waiting => "binding timeout",
            Readiness::Deallocated => "got deallocated in the meantime",
            Readiness::Failed => "failed to bind",
        };

        claims.merge_patch_status(name, release_patch(&claim, pod)).await.map_err(failed)?;
        return Err(Error::Claims(format!("claim {key} {reason}")));
    }
}

/// Builds the patch that removes the pod from `reservedFor`, and deallocates the claim if no consumer remains.
fn release_patch(claim: &ResourceClaim, pod: &PodInfo) -> serde_json::Value {
    let reserved = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    let others: Vec<_> = reserved.filter(|consumer| *consumer.uid != *pod.uid).collect();
    let status = if others.is_empty() {
        json!({"allocation": null, "devices": null, "reservedFor": null})
    } else {
        json!({"reservedFor": others})
    };
    json!({"metadata": {"resourceVersion": claim.metadata.resource_version}, "status": status})
}
