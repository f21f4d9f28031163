//! Follows the API server's version, which decides whether features without an API field are enabled.

use std::time::Duration;

use kube::Client;
use kube_ctrl_informer::ServerVersionCache;
use tokio::sync::mpsc;

use super::watches::{ObjectChange, WatchedChange};
use crate::framework::ClusterEvent;
use crate::snapshot::Snapshot;

/// How often the cached version is checked, and a failed request is retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// The minor version that the cache returns for a server that does not tell its own.
const UNKNOWN_VERSION: u32 = 0;

/// Sends the server's minor version whenever it changes, until the receiver is dropped.
pub(super) async fn follow(client: Client, changes: mpsc::Sender<WatchedChange>) {
    let cache = ServerVersionCache::default();
    let mut last_sent = None;

    loop {
        let minor = match cache.minor(&client).await {
            Ok(UNKNOWN_VERSION) => None,
            Ok(minor) => Some(minor),
            Err(error) => {
                tracing::debug!(%error, "failed to read the API server's version, keeping the last one");
                None
            }
        };

        if let Some(minor) = minor
            && last_sent != Some(minor)
        {
            let change = ObjectChange::from_fn(move |snapshot| set_version(snapshot, minor));
            if changes.send(WatchedChange::Object(change)).await.is_err() {
                return;
            }
            last_sent = Some(minor);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn set_version(snapshot: &mut Snapshot, minor: u32) -> Option<ClusterEvent> {
    // An upgrade may give DeviceClasses their implicit resource names. The first version cannot, since a snapshot
    // without one has the features of the latest release.
    let previous = snapshot.set_minor_version(minor);
    if previous.is_some() { Some(ClusterEvent::DeviceClassChanged) } else { None }
}
