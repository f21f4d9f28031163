//! Recovers automatically when the store reaches its quota.
//!
//! A store at its quota rejects new objects, but keeps reserved space for heartbeats and deletions. This task
//! compacts the history early, so that deletions free space immediately and the reserved space lasts. It
//! disarms the `NOSPACE` alarm once there is space again.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::etcdctl::number;
use kube_ctrl_informer::next_poll;
use serde_json::{Value, json};

use super::local_store;

pub(crate) const RESERVE_BYTES: u64 = 64 << 20;
/// The key prefixes that may still be created when the store is at its quota, because the control plane needs
/// these objects to run: a controller's ServiceAccount at its first request, mirror pods, and Leases. Covers
/// both this API server's key layout and upstream's, which remains in data migrated from an upstream cluster. The
/// last prefix admits the Event that reports the full store.
pub(crate) const RESERVE_PREFIXES: [&str; 8] = [
    "/registry/masterleases/",
    "/registry/core/serviceaccounts/kube-system/",
    "/registry/core/pods/kube-system/",
    "/registry/coordination.k8s.io/leases/kube-system/",
    "/registry/serviceaccounts/kube-system/",
    "/registry/pods/kube-system/",
    "/registry/leases/kube-system/",
    "/registry/core/events/default/cluster-health.",
];
const MAX_OBJECT_BYTES: u64 = 3 << 19;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Monitors the store's size and frees space near the quota. Never returns.
pub(crate) async fn run(dir: PathBuf) {
    let mut previous = Value::Null;
    loop {
        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
        // Skip this round: an unresponsive store is reported by its other clients.
        let Ok(status) = local_store::call(&dir, "maintenance/status", json!({})).await else { continue };

        let used = number(&status["dbSizeInUse"]);
        let quota = number(&status["dbSizeQuota"]);
        let is_near_quota = is_near_quota(used, quota);

        if let Err(error) = compact_and_disarm(&dir, &status, &previous, is_near_quota).await {
            tracing::debug!(%error, "failed to free space in the store");
        }
        previous = status;
    }
}

/// Whether the store is so close to its quota that it may refuse an object.
pub(crate) fn is_near_quota(used: u64, quota: u64) -> bool {
    quota > 0 && used >= quota.saturating_sub((quota / 10).clamp(MAX_OBJECT_BYTES, RESERVE_BYTES))
}

/// Compacts up to the previous poll's revision, which keeps one period of history for watchers that lag
/// slightly. Disarms the alarm once space is free.
async fn compact_and_disarm(
    dir: &Path,
    status: &Value,
    previous: &Value,
    is_near_quota: bool,
) -> Result<(), Failure> {
    let has_alarm = status["errors"].to_string().contains("NOSPACE");
    if (is_near_quota || has_alarm) && !previous.is_null() {
        local_store::compact(dir, &previous["header"]["revision"]).await?;
    }

    if has_alarm && !is_near_quota {
        let raised =
            local_store::call(dir, "maintenance/alarm", json!({"action": "GET", "alarm": "NOSPACE"})).await?;
        for alarm in raised["alarms"].as_array().into_iter().flatten() {
            let request = json!({"action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": alarm["memberID"]});
            local_store::call(dir, "maintenance/alarm", request).await?;
        }
    }
    Ok(())
}
