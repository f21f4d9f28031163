//! Disarms the `NOSPACE` alarm once a store that was at its quota has space again.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_compose::store::RESERVE_BYTES;
use kube_cluster_programs::etcdctl::number;
use kube_ctrl_informer::next_poll;
use serde_json::json;

use super::local_store;

/// 1.5 MiB, which is etcd's default limit for a request.
const MAX_OBJECT_BYTES: u64 = 1536 * 1024;
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Monitors the store's size. Never returns.
pub(crate) async fn run(dir: PathBuf) {
    loop {
        tokio::time::sleep_until(next_poll(POLL_INTERVAL)).await;
        // Skip this round: an unresponsive store is reported by its other clients.
        let Ok(status) = local_store::call(&dir, "maintenance/status", json!({})).await else { continue };

        let has_alarm = status["errors"].to_string().contains("NOSPACE");
        let has_space = !is_near_quota(number(&status["dbSizeInUse"]), number(&status["dbSizeQuota"]));
        if has_alarm
            && has_space
            && let Err(error) = disarm(&dir).await
        {
            tracing::debug!(%error, "failed to disarm the store's alarm");
        }
    }
}

/// Whether the store is so close to its quota that it may refuse an object.
pub(crate) fn is_near_quota(used: u64, quota: u64) -> bool {
    let margin = (quota / 10).clamp(MAX_OBJECT_BYTES, RESERVE_BYTES);
    quota > 0 && used >= quota.saturating_sub(margin)
}

async fn disarm(dir: &Path) -> Result<(), Failure> {
    let raised =
        local_store::call(dir, "maintenance/alarm", json!({"action": "GET", "alarm": "NOSPACE"})).await?;
    for alarm in raised["alarms"].as_array().into_iter().flatten() {
        let request = json!({"action": "DEACTIVATE", "alarm": "NOSPACE", "memberID": alarm["memberID"]});
        local_store::call(dir, "maintenance/alarm", request).await?;
    }
    Ok(())
}
