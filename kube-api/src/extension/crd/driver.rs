//! The controller task that watches CRDs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use kube_api_http::request::{ListOptions, QueryParams};
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::crd::names::UsedCrdNames;
use kube_api_kinds::crd::{GROUP, PLURAL, conditions};
use kube_api_kinds::kinds::{Kind, ResourceOrSubresource};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::meta;
use kube_api_storage::cache::{CacheEntry, CacheWatcher, CachedList, ObjectFilter, WatchCache, WatchStart};
use kube_store_diagnostics::Outage;
use serde_json::Value;

use super::cached::CachedCrd;
use super::cleanup;
use crate::catalog::CrdKindsChange;
use crate::registry::server_write_options;
use crate::registry::{Registry, ResourceRequestContext, SubmittedObject};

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
    let mut controller = CrdController { kind, crds: BTreeMap::new() };
    let (cache, filter) = controller.watch_source(registry)?;
    cache.wait_for_own_writes().await?;
    let entries = cache.list(&filter, 0).entries;
    // Startup serves the CRDs' kinds but defers their status updates, because an admission webhook for those
    // updates may run in this same cluster.
    let changes = controller.update_cache(&entries).await;
    registry.shared_catalog.update_crd_kinds(&changes);
    tokio::spawn(controller.run(Arc::downgrade(registry)));
    Ok(())
}

/// The CRD controller, with the last observed state of every CRD.
#[derive(Debug)]
struct CrdController {
    kind: Arc<Kind>,
    crds: BTreeMap<Bytes, CachedCrd>,
}

impl CrdController {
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
            if cache.wait_ready().await.is_ok()
                && let Ok(watcher) = cache.watch(filter, WatchStart::Current, false)
            {
                drop(cache);
                self.process_watch(&registry, watcher).await;
            }
            tokio::time::sleep(INITIAL_BACKOFF).await;
        }
    }

    /// Reconciles on every CRD change, until the watch ends and events may have been missed.
    async fn process_watch(&mut self, registry: &Weak<Registry>, mut watcher: CacheWatcher) {
        while watcher.next().await.is_some() {
            let (mut backoff, mut outage) = (INITIAL_BACKOFF, Outage::default());
            loop {
                // Drain pending events, so that a burst causes one reconcile.
                while let Some(Some(_)) = watcher.next().now_or_never() {}
                let Some(registry) = registry.upgrade() else { return };
                let Err(error) = self.reconcile(&registry).await else { break outage.recovered() };
                drop(registry);
                outage.failed("sync the CustomResourceDefinitions", &error);
                // A new change cuts the backoff short.
                if let Ok(None) = tokio::time::timeout(backoff, watcher.next()).await {
                    return;
                }
                backoff = (backoff * 2).min(MAX_BACKOFF);
            }
        }
    }

    /// Reconciles all CRDs: accepts names, serves the established CRDs, and starts cleanup for terminating ones.
    async fn reconcile(&mut self, registry: &Arc<Registry>) -> Result<()> {
        let (cache, filter) = self.watch_source(registry)?;
        let CachedList { revision, entries, .. } = cache.list(&filter, 0);
        let changes = self.update_cache(&entries).await;
        registry.shared_catalog.update_crd_kinds(&changes);
        let (mut has_written, mut outcome) = (false, Ok(()));
        for updated in self.status_updates(&registry.config.clock.rfc3339()) {
            match self.write_status(registry, &updated).await {
                Ok(()) => has_written = true,
                // A failed status write must not block the other CRDs.
                Err(error) => outcome = Err(error),
            }
        }
        for cached in self.crds.values().filter(|cached| cached.is_deleting) {
            cleanup::spawn(
                registry,
                self.status_subject(meta(&cached.summary, "name")),
                &cached.summary,
                &cached.rows,
            );
        }
        // A status write triggers another reconcile through the watch, so the revision counts as synced only
        // if nothing was written.
        if !has_written {
            registry
                .crd_revision
                .send_if_modified(|updated| std::mem::replace(updated, revision) != revision);
        }
        outcome
    }

    /// Brings the cached CRDs in line with `entries`, which are sorted by key, and returns the changed kinds.
    async fn update_cache(&mut self, entries: &[Arc<CacheEntry>]) -> Vec<CrdKindsChange> {
        let (outdated, changed) = self.compare(entries);
        let mut before: BTreeMap<_, _> =
            outdated.iter().filter_map(|key| self.crds.remove_entry(key)).collect();
        let mut changes = Vec::new();
        for entry in changed {
            match CachedCrd::parse(self.kind.level(), entry, before.get(&entry.key)) {
                Ok(next) => {
                    if before.remove(&entry.key).is_none_or(|old| !Arc::ptr_eq(&old.rows, &next.rows)) {
                        changes.push((entry.key.clone(), Some(Arc::clone(&next.rows))));
                    }
                    self.crds.insert(entry.key.clone(), next);
                }
                Err(error) => tracing::error!(key = ?entry.key, %error, "skipping malformed CRD"),
            }
            // Parsing a CRD is slow, so let other tasks run.
            tokio::task::yield_now().await;
        }
        changes.extend(before.into_keys().map(|key| (key, None)));
        changes
    }

    /// Returns the keys of the cached CRDs that were changed or deleted, and the entries that are new or changed.
    fn compare<'e>(&self, entries: &'e [Arc<CacheEntry>]) -> (Vec<Bytes>, Vec<&'e Arc<CacheEntry>>) {
        let (mut outdated, mut changed, mut cached) = (Vec::new(), Vec::new(), self.crds.iter().peekable());
        for entry in entries {
            while let Some((key, _)) =
                cached.next_if(|(key, crd)| !crd.is_parsed_from(entry) && **key <= entry.key)
            {
                outdated.push(key.clone());
            }
            if cached.next_if(|(_, crd)| crd.is_parsed_from(entry)).is_none() {
                changed.push(entry);
            }
        }
        outdated.extend(cached.map(|(key, _)| key.clone()));
        (outdated, changed)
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
        let make = |live: &LiveObject| -> Result<SubmittedObject> {
            let current = &live.object;
            if meta(current, "resourceVersion") != observed_version {
                return Err(Error::modified(subject.target()));
            }
            let mut object = current.clone();
            object["status"] = updated["status"].clone();
            Ok(object.into())
        };
        let options = server_write_options()?;
        match registry.guaranteed_update(&subject, ResourceOrSubresource::Status, &options, make).await {
            Ok(_) | Err(Error::Conflict { .. } | Error::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use kube_api_kinds::kinds::Kinds;

    use super::*;

    #[tokio::test]
    async fn unchanged_crd_is_not_parsed_again() {
        let kind = Kinds::builtin().find(GROUP, "v1", PLURAL).unwrap().clone();
        let stored = Bytes::from(r#"{"metadata":{"name":"as.example.com"}}"#);
        let at =
            |revision| [Arc::new(CacheEntry::new(&kind, "/a".into(), stored.clone(), revision).unwrap())];
        let (mut controller, first) = (CrdController { kind: kind.clone(), crds: BTreeMap::new() }, at(2));
        // Counts parsed CRDs by counting yields, because `update_cache` yields after each CRD that it parses.
        let mut parses = |entries: &[_]| controller.update_cache(entries).now_or_never().is_none();
        assert_eq!([parses(&first), parses(&first), parses(&at(3))], [true, false, true]);
    }

    #[tokio::test]
    async fn only_changed_crds_reach_catalog() {
        let kind = Kinds::builtin().find(GROUP, "v1", PLURAL).unwrap().clone();
        let stored = Bytes::from(r#"{"metadata":{"name":"as.example.com"}}"#);
        let entry =
            |key: &'static str| Arc::new(CacheEntry::new(&kind, key.into(), stored.clone(), 2).unwrap());
        let [a, b, c, d] = ["/a", "/b", "/c", "/d"].map(entry);
        let mut controller = CrdController { kind: kind.clone(), crds: BTreeMap::new() };
        assert_eq!(controller.update_cache(&[a.clone(), c, d]).await.len(), 3);
        let changes = controller.update_cache(&[a, b, entry("/d")]).await;
        let changes: Vec<_> = changes.into_iter().map(|(key, kinds)| (key, kinds.is_some())).collect();
        assert_eq!(changes, [(Bytes::from("/b"), true), (Bytes::from("/c"), false)]);
        assert_eq!(Vec::from_iter(controller.crds.keys()), ["/a", "/b", "/d"]);
    }
}
