//! Lists and watches one kind for the scheduling loop, including deletions that were missed while the watch
//! was down.

use std::collections::HashSet;
use std::time::Duration;

use futures::StreamExt;
use kube::Client;
use kube_ctrl_informer::{Event, Key, Source, Versioned};
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::mpsc;

use super::watches::{DecodedObject, WatchedChange, WatchedKind, WatchedResource};
use crate::internal::Interners;

/// How often discovery is polled while the server does not serve the kind.
const DISCOVERY_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The delay after a failed discovery request. It is short, because scheduling does not begin without an answer.
const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Sends the changes to the objects of one kind to the scheduling loop.
///
/// An object that fails to decode keeps its last state, because a pod uses its node's resources either way.
/// An object that never decoded counts as absent.
pub(super) struct Reflector {
    client: Client,
    source: Source,
    resource: &'static WatchedResource,
    changes: mpsc::Sender<WatchedChange>,
    /// The keys of all objects, used to detect deletions that were missed while the watch was down.
    keys: HashSet<String>,
    /// The keys seen so far in the current list; `None` when no list is in progress.
    listed: Option<HashSet<String>>,
    /// The resource version that the watch has reached.
    version: Gauge,
}

/// The scheduling loop dropped its receiver.
#[derive(Debug)]
struct ChannelClosed;

impl Reflector {
    /// Creates a reflector. `seed` jitters the retries, so that many clients do not retry at once.
    pub(super) fn new(
        client: Client,
        resource: &'static WatchedResource,
        changes: mpsc::Sender<WatchedChange>,
        seed: u64,
    ) -> Self {
        let source = Source::new(client.clone(), resource.path, seed);
        Self {
            client,
            source,
            resource,
            changes,
            keys: HashSet::new(),
            listed: None,
            version: Gauge::default(),
        }
    }

    pub(super) fn with_version_gauge(self, version: Gauge) -> Self {
        Self { version, ..self }
    }

    /// Runs until the receiver is dropped.
    pub(super) async fn run(mut self) {
        // The only error is that the scheduling loop has ended, which is how a reflector is meant to stop.
        let _: Result<(), ChannelClosed> = self.list_and_watch().await;
    }

    async fn list_and_watch(&mut self) -> Result<(), ChannelClosed> {
        let resource = self.resource;
        if resource.kind == WatchedKind::DeviceTaintRule {
            self.wait_until_served().await?;
        }

        let mut interners = Interners::default();
        let mut events =
            self.source.clone().events_from_text(move |text| (resource.decode)(text, &mut interners));
        while let Some(event) = events.next().await {
            self.handle_event(event).await?;
        }
        Ok(())
    }

    /// Polls discovery until the server serves the kind. The scheduler's RBAC role covers a kind only from
    /// the release that serves it, so an older server forbids the list, which would block startup. Discovery
    /// is open to all clients.
    async fn wait_until_served(&self) -> Result<(), ChannelClosed> {
        loop {
            match self.is_served().await {
                Ok(true) => return Ok(()),
                Ok(false) => {
                    // The kind counts as synced and empty meanwhile, so that scheduling can begin.
                    self.send(WatchedChange::Synced(self.resource.kind)).await?;
                    tokio::time::sleep(DISCOVERY_POLL_INTERVAL).await;
                }
                Err(error) => {
                    tracing::debug!(%error, path = self.resource.path, "discovery failed, retrying");
                    tokio::time::sleep(DISCOVERY_RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Asks discovery whether the server serves the kind. Fails only if a retry may give an answer.
    async fn is_served(&self) -> Result<bool, kube::Error> {
        let (group_version, plural) =
            self.resource.path.trim_start_matches("/apis/").rsplit_once('/').unwrap_or_default();

        match self.client.list_api_group_resources(group_version).await {
            Ok(list) => Ok(list.resources.iter().any(|resource| resource.name == plural)),
            // These answers would only be repeated, and scheduling would never begin.
            Err(kube::Error::SerdeError(error)) => {
                tracing::debug!(%error, group_version, "discovery is malformed, so the kind counts as not served");
                Ok(false)
            }
            Err(kube::Error::Api(status))
                if status.code == http::StatusCode::FORBIDDEN
                    || status.code == http::StatusCode::NOT_FOUND =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    async fn handle_event(&mut self, event: Event<DecodedObject>) -> Result<(), ChannelClosed> {
        self.record_version(&event);

        match event {
            Event::Begun => self.listed = Some(HashSet::new()),
            Event::Applied(DecodedObject { key, change, .. }) => {
                self.record_key(key);
                self.send(change).await?;
            }
            // The object still exists, so the end of a list must not report it as deleted.
            Event::Unreadable(object) => self.record_key(object.key().to_string()),
            Event::Deleted(metadata) => {
                let key = Key::from(&*metadata).to_string();
                self.keys.remove(&key);
                self.send((self.resource.on_delete)(key)).await?;
            }
            Event::Listed(_) => {
                self.delete_unlisted().await?;
                self.send(WatchedChange::Synced(self.resource.kind)).await?;
            }
            // A kind that the server does not serve counts as synced and empty.
            Event::Absent => self.send(WatchedChange::Synced(self.resource.kind)).await?,
            _ => {}
        }
        Ok(())
    }

    fn record_version(&self, event: &Event<DecodedObject>) {
        let version = match event {
            // The items of a list are not ordered by version, so only the list's own version counts.
            Event::Applied(object) if self.listed.is_none() => object.version(),
            Event::Deleted(metadata) => metadata.resource_version.as_deref(),
            Event::Listed(version) | Event::Bookmark(version) => Some(version.as_str()),
            _ => None,
        };
        if let Some(version) = version.and_then(|version| version.parse::<i64>().ok()) {
            self.version.set(version);
        }
    }

    fn record_key(&mut self, key: String) {
        if let Some(listed) = &mut self.listed {
            listed.insert(key.clone());
        }
        self.keys.insert(key);
    }

    /// Reports the known objects that a completed list lacks as deleted.
    async fn delete_unlisted(&mut self) -> Result<(), ChannelClosed> {
        let listed = self.listed.take().unwrap_or_default();
        let mut deleted: Vec<_> = self.keys.difference(&listed).cloned().collect();
        self.keys = listed;

        // The order of a hash set is random, and a run must be reproducible.
        deleted.sort_unstable();
        for key in deleted {
            self.send((self.resource.on_delete)(key)).await?;
        }
        Ok(())
    }

    async fn send(&self, change: WatchedChange) -> Result<(), ChannelClosed> {
        self.changes.send(change).await.map_err(|_| ChannelClosed)
    }
}

#[cfg(test)]
mod tests;
