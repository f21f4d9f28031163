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

/// Sends the server's minor version whenever it changes, until the receiver is dropped.
pub(super) async fn follow(client: Client, changes: mpsc::Sender<WatchedChange>) {
    let cache = ServerVersionCache::default();
    let mut sent = 0;
    loop {
        let minor = cache.minor(&client).await.unwrap_or(sent);
        if minor != sent && minor != 0 {
            let change = ObjectChange::new(String::new(), Some(minor), apply);
            if changes.send(WatchedChange::Object(change)).await.is_err() {
                return;
            }
            sent = minor;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// A raised version may give DeviceClasses their implicit resource names.
fn apply(snapshot: &mut Snapshot, _: &str, minor: Option<u32>) -> Option<ClusterEvent> {
    let before = snapshot.set_minor_version(minor?);
    before.is_some().then_some(ClusterEvent::DeviceClassChanged)
}
