//! The controller task that watches CRDs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{iter, mem};

use bytes::Bytes;
use kube_api_http::request::{ListOptions, QueryParams};
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::crd::names::UsedCrdNames;
use kube_api_kinds::crd::{GROUP, PLURAL, conditions};
use kube_api_kinds::kinds::{Kind, ResourceOrSubresource};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use kube_api_storage::cache::{
    CacheEntry, CacheWatcher, CachedList, ObjectFilter, WatchCache, WatchEventType, WatchMessage, WatchStart,
};
use kube_shared_base::Outage;
use kube_store::Revision;
use serde_json::Value;

use super::cached::CachedCrd;
use super::cleanup;
use crate::catalog::CrdKindsChange;
use crate::registry::{Registry, ResourceRequestContext, server_write_options};

/// The initial and maximum backoff after a failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Serves the existing CRDs, and watches CRDs until the registry is dropped. Does nothing if the CRD kind is
/// not served.
///
/// # Errors
/// Fails if the CRDs cannot be read.
pub(crate) async fn start(registry: &Arc<Registry>) -> Result<()> {
    let Ok(kind) = registry.kind(GROUP, "v1", PLURAL) else { return Ok(()) };
    let mut controller = CrdController::new(kind);
    let (cache, filter) = controller.watch_source(registry)?;
    cache.wait_for_own_writes().await?;
    let CachedList { revision, entries, .. } = cache.list(&filter, 0);
    controller.replace(revision, entries.into_iter().map(WatchMessage::added));
    // Startup serves the CRDs' kinds but defers their status updates, because an admission webhook for those
    // updates may run in this same cluster.
    let changes = controller.update_cache().await;
    registry.shared_catalog.update_crd_kinds(&changes);
    registry.tasks.spawn("CRD controller", controller.run(Arc::downgrade(registry)));
    Ok(())
}

/// Starts a watch that begins with the current CRDs. Consumes `cache`, so that the watch does not keep it alive.
async fn start_watch(cache: WatchCache, filter: ObjectFilter) -> Result<CacheWatcher> {
    cache.wait_ready().await?;
    let bookmarks = false;
    cache.watch(filter, WatchStart::Current, bookmarks)
}

/// The CRD controller, with the last observed state of every CRD.
#[derive(Debug)]
struct CrdController {
    kind: Arc<Kind>,
    crds: BTreeMap<Bytes, CachedCrd>,
    /// The CRDs that have changed since `crds` was updated; `None` for a deleted one.
    unapplied: BTreeMap<Bytes, Option<Arc<CacheEntry>>>,
    /// The revision up to which changes have been observed.
    revision: Revision,
}

impl CrdController {
    fn new(kind: Arc<Kind>) -> Self {
        Self { kind, crds: BTreeMap::new(), unapplied: BTreeMap::new(), revision: 0 }
    }

    fn watch_source(&self, registry: &Registry) -> Result<(WatchCache, ObjectFilter)> {
        let everything = ListOptions::parse(&QueryParams::default(), true)?;
        let filter = registry.filter(&self.kind, "", "", &everything)?;
        Ok((registry.cache(&self.kind)?, filter))
    }

    fn subject(&self, name: &str) -> ResourceRequestContext {
        ResourceRequestContext::new(&self.kind, "", name, User::server())
    }

    /// Returns the request target for a CRD's `status` subresource. The server writes only through that
    /// subresource, so admission webhooks for the main resource are not called.
    fn status_subject(&self, name: &str) -> ResourceRequestContext {
        ResourceRequestContext { subresource: "status".to_owned(), ..self.subject(name) }
    }

    async fn run(mut self, registry: Weak<Registry>) {
        loop {
            let Some(source) = registry.upgrade().map(|registry| self.watch_source(&registry)) else {
                return;
            };
            // There is no watch cache once the CRD kind is no longer served.
            let Ok((cache, filter)) = source else { return };
            match start_watch(cache, filter).await {
                Ok(watcher) => self.process_watch(&registry, watcher).await,
                Err(error) => tracing::debug!(%error, "failed to watch the CRDs, will retry"),
            }
            tokio::time::sleep(INITIAL_BACKOFF).await;
        }
    }

    /// Reconciles on every CRD change, until the watch ends and events may have been missed.
    async fn process_watch(&mut self, registry: &Weak<Registry>, mut watcher: CacheWatcher) {
        self.replace(watcher.revision, iter::from_fn(|| watcher.next_initial()));
        let mut backoff = INITIAL_BACKOFF;
        let mut outage = Outage::default();
        loop {
            // Drain pending events, so that a burst causes one reconcile.
            while let Ok(message) = watcher.try_next() {
                self.observe(message);
            }
            let Some(registry) = registry.upgrade() else { return };
            let outcome = self.reconcile(&registry).await;
            drop(registry);
            let next = match outcome {
                Ok(()) => {
                    outage.recovered();
                    backoff = INITIAL_BACKOFF;
                    Ok(watcher.next().await)
                }
                Err(error) => {
                    outage.failed("sync the CustomResourceDefinitions", &error);
                    // A new change cuts the backoff short.
                    let next = tokio::time::timeout(backoff, watcher.next());
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                    next.await
                }
            };
            match next {
                Ok(Some(message)) => self.observe(message),
                Ok(None) => return,
                Err(_elapsed) => {}
            }
        }
    }

    /// Records the complete list of CRDs. Cached CRDs that it omits have been deleted. After a restore,
    /// `revision` may be lower than before.
    fn replace(&mut self, revision: Revision, existing: impl Iterator<Item = WatchMessage>) {
        self.revision = revision;
        self.unapplied = self.crds.keys().map(|key| (key.clone(), None)).collect();
        for message in existing {
            self.observe(message);
        }
    }

    fn observe(&mut self, message: WatchMessage) {
        let WatchMessage::Change(event) = message else { return };
        self.revision = self.revision.max(event.entry.revision());
        let entry = match event.kind {
            WatchEventType::Deleted => None,
            _ => Some(Arc::clone(&event.entry)),
        };
        self.unapplied.insert(event.entry.key.clone(), entry);
    }

    /// Reconciles all CRDs: accepts names, serves the established CRDs, and starts cleanup for terminating ones.
    async fn reconcile(&mut self, registry: &Arc<Registry>) -> Result<()> {
        let changes = self.update_cache().await;
        registry.shared_catalog.update_crd_kinds(&changes);
        let mut has_written = false;
        let mut outcome = Ok(());
        for updated in self.status_updates(&registry.config.clock.rfc3339()) {
            match self.write_status(registry, &updated).await {
                Ok(()) => has_written = true,
                // A failed status write must not block the other CRDs.
                Err(error) => outcome = Err(error),
            }
        }

        for cached in self.crds.values().filter(|cached| cached.is_deleting) {
            let subject = self.status_subject(meta(&cached.summary, "name"));
            cleanup::spawn(registry, subject, &cached.summary, &cached.kinds);
        }

        // A status write triggers another reconcile through the watch, so the revision counts as synced only
        // if nothing was written.
        if !has_written {
            registry
                .crd_revision
                .send_if_modified(|updated| mem::replace(updated, self.revision) != self.revision);
        }
        outcome
    }

    /// Applies the observed changes to the cached CRDs, and returns the changed kinds.
    async fn update_cache(&mut self) -> Vec<CrdKindsChange> {
        let mut changes = Vec::new();
        for (key, entry) in mem::take(&mut self.unapplied) {
            // A relist delivers the unchanged CRDs too.
            if let Some(entry) = &entry
                && let Some(cached) = self.crds.get(&key)
                && cached.is_parsed_from(entry)
            {
                continue;
            }

            let old = self.crds.remove(&key);
            let new = entry.and_then(|entry| {
                CachedCrd::parse(self.kind.level(), &entry, old.as_ref())
                    .inspect_err(|error| tracing::error!(?key, %error, "skipping malformed CRD"))
                    .ok()
            });

            // Parsing reuses unchanged kinds, so comparing pointers is enough.
            let kinds = new.as_ref().map(|crd| Arc::clone(&crd.kinds));
            if old.as_ref().map(|crd| Arc::as_ptr(&crd.kinds)) != kinds.as_ref().map(Arc::as_ptr) {
                changes.push((key.clone(), kinds));
            }

            if let Some(new) = new {
                self.crds.insert(key, new);
                // Parsing a CRD is slow, so let other tasks run.
                tokio::task::yield_now().await;
            }
        }
        changes
    }

    /// Returns the CRDs whose status needs an update, with the new status set.
    fn status_updates(&self, now: &str) -> Vec<Value> {
        let mut updated: BTreeMap<&Bytes, Value> = BTreeMap::new();
        for (key, cached) in self.crds.iter().filter(|(_, cached)| cached.is_pending) {
            let rivals = self.crds.iter().filter(|(_, other)| cached.may_conflict_with(other));
            // Include the names accepted in this pass, so that two CRDs created together cannot get the same name.
            let claims = UsedCrdNames::from_crds(
                rivals.map(|(key, other)| updated.get(key).unwrap_or(&other.summary)),
            );
            let mut crd = cached.summary.clone();
            conditions::reconcile_status(&mut crd, &claims, now);
            if crd["status"] != cached.summary["status"] {
                updated.insert(key, crd);
            }
        }
        updated.into_values().collect()
    }

    /// Writes a CRD's status. Skips the write if the CRD has changed meanwhile, since that triggers another
    /// reconcile.
    async fn write_status(&self, registry: &Registry, updated: &Value) -> Result<()> {
        let observed_version = meta(updated, "resourceVersion");
        let subject = self.status_subject(meta(updated, "name"));
        let options = server_write_options()?;

        let written = registry
            .guaranteed_update(&subject, ResourceOrSubresource::Status, &options, |live: &LiveObject| {
                if meta(&live.object, "resourceVersion") != observed_version {
                    return Err(Error::modified(subject.target()));
                }
                let mut object = live.object.clone();
                object["status"] = updated["status"].clone();
                Ok(object.into())
            })
            .await;
        match written {
            Ok(_) | Err(Error::Conflict { .. } | Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use kube_api_http::config::Config;
    use kube_api_kinds::kinds::Kinds;
    use kube_api_storage::cache::SharedWatchEvent;
    use kube_store::MemoryStore;

    use super::*;

    fn crd_kind() -> Arc<Kind> {
        Kinds::builtin().find(GROUP, "v1", PLURAL).unwrap().clone()
    }

    fn event(kind: WatchEventType, key: &'static str, revision: Revision) -> WatchMessage {
        let stored = Bytes::from(r#"{"metadata":{"name":"as.example.com"}}"#);
        let entry = CacheEntry::new(&crd_kind(), key.into(), stored, revision).unwrap();
        WatchMessage::Change(Arc::new(SharedWatchEvent::new(kind, Arc::new(entry))))
    }

    fn added(key: &'static str) -> WatchMessage {
        event(WatchEventType::Added, key, 2)
    }

    /// Returns the keys whose kinds have changed, and whether each still exists.
    async fn changed_kinds(controller: &mut CrdController) -> Vec<(Bytes, bool)> {
        controller.update_cache().await.into_iter().map(|(key, kinds)| (key, kinds.is_some())).collect()
    }

    #[tokio::test]
    async fn unchanged_crd_is_not_parsed_again() {
        let mut controller = CrdController::new(crd_kind());
        let first = added("/a");
        // Counts parsed CRDs by counting yields, because `update_cache` yields after each CRD that it parses.
        let mut parses = |message: &WatchMessage| {
            controller.replace(2, iter::once(message.clone()));
            controller.update_cache().now_or_never().is_none()
        };
        assert_eq!([parses(&first), parses(&first), parses(&added("/a"))], [true, false, true]);
    }

    #[tokio::test]
    async fn crd_relist_reports_only_changed_kinds() {
        let mut controller = CrdController::new(crd_kind());
        let a = added("/a");
        controller.replace(2, [a.clone(), added("/c"), added("/d")].into_iter());
        assert_eq!(changed_kinds(&mut controller).await.len(), 3);
        controller.replace(2, [a, added("/b"), added("/d")].into_iter());
        assert_eq!(changed_kinds(&mut controller).await, [("/b".into(), true), ("/c".into(), false)]);
        assert_eq!(Vec::from_iter(controller.crds.keys()), ["/a", "/b", "/d"]);
    }

    #[tokio::test]
    async fn last_event_of_each_crd_wins() {
        let mut controller = CrdController::new(crd_kind());
        controller.replace(2, [added("/a"), added("/b")].into_iter());
        controller.update_cache().await;
        controller.observe(event(WatchEventType::Deleted, "/a", 3));
        controller.observe(event(WatchEventType::Added, "/c", 4));
        controller.observe(event(WatchEventType::Deleted, "/c", 5));
        assert_eq!(changed_kinds(&mut controller).await, [("/a".into(), false)]);
        assert_eq!(Vec::from_iter(controller.crds.keys()), ["/b"]);
        assert_eq!(controller.revision, 5);
    }

    #[tokio::test(start_paused = true)]
    async fn empty_relist_at_lower_revision_removes_all_crds() {
        let store = Arc::new(MemoryStore::new());
        let kinds = Arc::clone(Kinds::builtin());
        let registry = Arc::new(Registry::start(store, kinds, Config::default(), Vec::new()));
        let mut controller = CrdController::new(crd_kind());
        controller.replace(99, iter::once(added("/a")));
        controller.reconcile(&registry).await.unwrap();

        let (cache, filter) = controller.watch_source(&registry).unwrap();
        cache.wait_ready().await.unwrap();
        let watcher = cache.watch(filter, WatchStart::Current, false).unwrap();
        let revision = watcher.revision;
        let weak = Arc::downgrade(&registry);
        tokio::time::timeout(MAX_BACKOFF, controller.process_watch(&weak, watcher)).await.unwrap_err();
        assert!(controller.crds.is_empty());
        assert_eq!(*registry.crd_revision.borrow(), revision);
    }
}
