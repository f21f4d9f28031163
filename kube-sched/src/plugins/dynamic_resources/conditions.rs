//! Devices that are prepared after their allocation: the pod is bound when their drivers say so.

use std::time::Duration;

use k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequestAllocationResult, ResourceClaim};
use kube::Client;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::prepare::read;
use crate::Error;
use crate::pod::PodInfo;
use crate::request::Objects;
use crate::snapshot::{PlannedClaim, allocation, claim_key};

/// The least and the most time between two looks at a claim.
const POLL: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(5)];

fn results(allocation: &AllocationResult) -> impl Iterator<Item = &DeviceRequestAllocationResult> {
    allocation.devices.iter().flat_map(|devices| devices.results.iter().flatten())
}

/// Whether a device has binding conditions.
pub(super) fn any(allocation: Option<&AllocationResult>) -> bool {
    allocation
        .into_iter()
        .flat_map(results)
        .any(|result| result.binding_conditions.iter().flatten().count() > 0)
}

/// Whether all devices are ready, or why they never will be.
fn is_ready(claim: &ResourceClaim) -> Result<bool, &'static str> {
    let mut is_ready = true;
    for result in results(allocation(claim).ok_or("got deallocated in the meantime")?) {
        let told = claim.status.iter().flat_map(|status| status.devices.iter().flatten());
        let own = told.filter(|one| {
            (&one.driver, &one.pool, &one.device) == (&result.driver, &result.pool, &result.device)
        });
        let conditions = own.flat_map(|one| one.conditions.iter().flatten());
        let holds = |name: &String| conditions.clone().any(|one| one.type_ == *name && one.status == "True");
        if result.binding_failure_conditions.iter().flatten().any(holds) {
            return Err("failed to bind");
        }
        is_ready &= result.binding_conditions.iter().flatten().all(holds);
    }
    Ok(is_ready)
}

/// Waits until a claim's devices are ready. If they fail or take too long, the pod lets go of them, so that it may get others.
pub(super) async fn met(
    client: &Client,
    planned: &PlannedClaim,
    pod: &PodInfo,
    deadline: Instant,
) -> Result<(), Error> {
    if !any(planned.allocation.as_ref().or(allocation(&planned.claim))) {
        return Ok(());
    }
    let (key, claims, began) =
        (claim_key(&planned.claim), Objects::device_claims(client, pod.namespace()), Instant::now());
    let name = planned.claim.metadata.name.as_deref().unwrap_or_default();
    let failed = |error| Error::from_api(&key, error);
    loop {
        let claim = claims.get(name).await.and_then(|text| read(&text)).map_err(failed)?;
        let why = match is_ready(&claim) {
            Ok(true) => return Ok(()),
            Ok(false) if Instant::now() < deadline => {
                sleep((began.elapsed() / 2).clamp(POLL[0], POLL[1])).await;
                continue;
            }
            Ok(false) => "binding timeout",
            Err(why) => why,
        };
        claims.merge_status(name, release(&claim, pod)).await.map_err(failed)?;
        return Err(Error::Claims(format!("claim {key} {why}")));
    }
}

/// The patch that ends the pod's reservation, and the allocation with the last one.
fn release(claim: &ResourceClaim, pod: &PodInfo) -> serde_json::Value {
    let reserved = claim.status.iter().flat_map(|status| status.reserved_for.iter().flatten());
    let others: Vec<_> = reserved.filter(|consumer| *consumer.uid != *pod.uid).collect();
    let status = match others.is_empty() {
        true => json!({"allocation": null, "devices": null, "reservedFor": null}),
        false => json!({"reservedFor": others}),
    };
    json!({"metadata": {"resourceVersion": claim.metadata.resource_version}, "status": status})
}
