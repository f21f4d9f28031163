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
    let objects = stored.iter().filter_map(|kv| serde_json::from_slice::<Value>(&kv.value).ok());
    let times = objects.filter_map(|object| {
        let time =
            object["spec"]["renewTime"].as_str().or(object["metadata"]["creationTimestamp"].as_str())?;
        time.parse::<Timestamp>().ok()?.checked_add(HEARTBEAT_PERIOD).ok()
    });
    Ok(times.fold(EPOCH, Timestamp::max))
}
