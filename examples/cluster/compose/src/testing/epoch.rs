//! The start of simulated time.

use jiff::{SignedDuration, Timestamp};
use kube_store::{RangeRequest, Store};
use serde_json::Value;

/// 2030-01-01T00:00:00Z.
pub(super) const EPOCH: Timestamp = Timestamp::constant(1_893_456_000, 0);

/// The period of node heartbeats, which bounds how long an earlier cluster ran after its last timestamp.
const HEARTBEAT_PERIOD: SignedDuration = SignedDuration::from_secs(10);

/// Returns the time at which a cluster over `store` starts: after the objects of an earlier cluster, so that
/// time does not run backwards.
pub(super) async fn resume(store: &dyn Store) -> kube_store::Result<Timestamp> {
    let stored = store.range(RangeRequest::prefix("/registry/")).await?.kvs;

    let mut start = EPOCH;
    for kv in &stored {
        if let Some(time) = latest_timestamp(&kv.value)
            && let Ok(stopped_by) = time.checked_add(HEARTBEAT_PERIOD)
        {
            start = start.max(stopped_by);
        }
    }
    Ok(start)
}

/// Returns the renewal time of a Lease, or the creation time of another object. Returns `None` for a value that is
/// not JSON, such as an encrypted object.
fn latest_timestamp(stored: &[u8]) -> Option<Timestamp> {
    let object: Value = serde_json::from_slice(stored).ok()?;
    let renewed = object["spec"]["renewTime"].as_str();
    let created = object["metadata"]["creationTimestamp"].as_str();
    renewed.or(created)?.parse().ok()
}
