//! Watches the objects that the agent reads, so that it need not read them while nothing changes.

use futures::stream::{self, BoxStream, SelectAll};
use futures::{StreamExt, future};
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube::api::WatchParams;
use kube_cluster_compose::{Failure, objects};
use tokio::time::{Instant, timeout_at};

use super::api::bounded;
use crate::state::rollout::CONFIG_MAP;
use crate::state::settings::{CLUSTER, KUBELET};

/// Reports changes of the rollout, the settings and the machine's Node. Workers may not watch these.
///
/// An informer would hide a broken watch while it backs off. Here that counts as a change, so the agent then polls.
pub(super) struct RolloutWatch {
    client: Client,
    node: String,
    /// `None` until the watches are open, and after one of them has ended.
    events: Option<SelectAll<BoxStream<'static, Signal>>>,
}

enum Signal {
    Changed,
    Ended,
}

impl RolloutWatch {
    pub(super) fn new(client: Client, node: &str) -> Self {
        Self { client, node: node.to_owned(), events: None }
    }

    /// Waits until `deadline`, and returns whether an object may have changed since the previous call.
    ///
    /// It does not return early, because the ConfigMaps of the settings are not written atomically.
    pub(super) async fn has_changed_by(&mut self, deadline: Instant) -> bool {
        let mut has_changed = self.events.is_none();

        // If the watches fail to open, the agent polls, and the next call tries again.
        if self.events.is_none()
            && let Ok(Ok(events)) = timeout_at(deadline, self.open()).await
        {
            self.events = Some(events);
        }

        while let Ok(signal) = timeout_at(deadline, self.next()).await {
            has_changed = true;
            if !matches!(signal, Some(Signal::Changed)) {
                self.events = None;
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        has_changed
    }

    async fn next(&mut self) -> Option<Signal> {
        match &mut self.events {
            Some(events) => events.next().await,
            None => future::pending().await,
        }
    }

    async fn open(&self) -> Result<SelectAll<BoxStream<'static, Signal>>, Failure> {
        let maps = objects::namespaced::<ConfigMap>(&self.client, "kube-system");
        let nodes = objects::all::<Node>(&self.client);
        let watched =
            [(&maps, CONFIG_MAP), (&maps, CLUSTER.name), (&maps, KUBELET.name), (&nodes, self.node.as_str())];

        let mut all = SelectAll::new();
        for (api, name) in watched {
            let params = WatchParams::default().fields(&format!("metadata.name={name}")).disable_bookmarks();
            let events = bounded(api.watch_metadata(&params, "0")).await?;

            let changes = events.map(|event| if event.is_ok() { Signal::Changed } else { Signal::Ended });
            all.push(changes.chain(stream::iter([Signal::Ended])).boxed());
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kube_cluster_compose::Cluster;
    use serde_json::json;

    use super::*;

    async fn has_changed(watch: &mut RolloutWatch) -> bool {
        watch.has_changed_by(Instant::now() + Duration::from_secs(5)).await
    }

    #[tokio::test(start_paused = true)]
    async fn rollout_watch_reports_only_the_objects_that_the_agent_reads() {
        let cluster = Cluster::builder().without_controllers().without_scheduler().start().await.unwrap();
        let maps = objects::namespaced::<ConfigMap>(&cluster.admin(), "kube-system");
        let nodes = objects::all::<Node>(&cluster.admin());

        let mut watch = RolloutWatch::new(cluster.admin(), "one");
        assert!(has_changed(&mut watch).await, "a change may precede the watch");

        for (api, name, is_read) in [
            (&maps, CONFIG_MAP, true),
            (&maps, CLUSTER.name, true),
            (&maps, KUBELET.name, true),
            (&maps, "other", false),
            (&nodes, "one", true),
            (&nodes, "two", false),
        ] {
            objects::create(api, json!({"metadata": {"name": name}})).await.unwrap();
            assert_eq!(has_changed(&mut watch).await, is_read, "{name}");
            assert!(!has_changed(&mut watch).await, "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn rollout_watch_reports_its_end_as_a_change_and_reopens() {
        let cluster = Cluster::builder().without_controllers().without_scheduler().start().await.unwrap();
        let mut watch = RolloutWatch::new(cluster.admin(), "one");
        watch.events = Some(stream::select_all([stream::iter([Signal::Ended]).boxed()]));

        assert!(has_changed(&mut watch).await);
        assert!(has_changed(&mut watch).await, "a change may precede the new watch");
        assert!(!has_changed(&mut watch).await);
    }
}
