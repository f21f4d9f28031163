//! The `list` verb and pagination.
//!
//! A list comes from the watch cache where possible. The cache has only the latest state, so exact revisions and
//! continuation pages are read from the store. So are Events, which the cache does not keep.

mod page;

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kube_api_http::request::{ListOptions, ResourceVersionMatch};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::{CachedList, ObjectFilter, WatchCache};
use kube_api_storage::keys;
use kube_store::{Revision, StoreExt};
use tokio::time::Instant;

use super::continue_token::ContinueToken;
use super::{Registry, ResourceRequestContext};

pub(crate) use page::ListPage;

/// The number of keys read from the store per batch while filling a filtered page.
const SCAN_BATCH_SIZE: usize = 500;
/// Batches of large objects are shorter, so that they have about this size.
const SCAN_BATCH_BYTES: usize = 4 << 20;
/// The number of attempts to read the latest revision before the store compacts it.
const MAX_LIST_ATTEMPTS: usize = 4;
/// The number of objects from which collecting a list occupies a thread for milliseconds.
const LARGE_LIST_OBJECTS: usize = 5_000;

/// Upstream's message for a list whose revision has been compacted.
const CONTINUE_EXPIRED: &str = "The provided continue parameter is too old to display a consistent list result. \
    You can start a new list without the continue parameter, or use the continue token in this response to \
    retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - \
    objects that were created, modified, or deleted between the time the first chunk was returned and now may \
    show up in the list.";

impl Registry {
    /// Lists one page. Objects that cannot be decoded are skipped with a warning.
    pub(crate) async fn list(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<ListPage> {
        for _ in 0..MAX_LIST_ATTEMPTS {
            let page = match self.list_decodable(subject, options).await {
                Ok(page) => page,
                // The server chose the revision that was compacted, so it can choose a newer one.
                Err(Error::Expired(_)) if !is_revision_pinned(subject, options) => {
                    tracing::debug!(resource = %subject.kind.plural, "the list's revision was compacted, retrying");
                    continue;
                }
                Err(error) => return Err(error),
            };

            if let Ok(cache) = self.cache(&subject.kind) {
                let prefix = keys::prefix(&subject.kind, &subject.namespace);
                warn_omitted(subject, cache.undecodable(&prefix));
            }
            return Ok(page);
        }

        let message = "the store's history was compacted during the list, please try again later";
        Err(Error::TooManyRequests(message.to_owned()))
    }

    /// Chooses the source and the revision of a page, and reads it.
    async fn list_decodable(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<ListPage> {
        let filter = self.filter(&subject.kind, &subject.namespace, &subject.name, options)?;
        let cache = self.versioned_cache(&subject.kind)?;

        if !options.continue_token.is_empty() {
            let token = ContinueToken::decode(&options.continue_token, &filter.prefix)?;
            let revision = match token.revision {
                Some(revision) => revision,
                None => {
                    // The token resumes at the latest revision, for which a list of one object is enough.
                    cache.wait_fresh().await?;
                    cache.list(&filter, 1).revision
                }
            };
            let page = self.list_at(&filter, revision, Some(token.after), options.limit).await?;
            return Ok(page.into_served_version(subject));
        }

        // An object that cannot be converted must not break the lists of other namespaces.
        let may_bypass = subject.kind.converter().is_some() && !subject.namespace.is_empty();
        if may_bypass && let Some(revision) = Box::pin(self.converted_cache_bypass(subject, options)).await? {
            return self.list_at(&filter, revision, None, options.limit).await;
        }

        cache.wait_ready().await?;
        match options.version {
            ResourceVersionMatch::Any => {}
            ResourceVersionMatch::Latest => {
                // The check for a bypass has waited already, and a cache without objects is not read.
                if !may_bypass && !cache.is_history_only() {
                    cache.wait_fresh().await?;
                }
            }
            ResourceVersionMatch::NotOlderThan(revision) => cache.wait_for(revision).await?,
            ResourceVersionMatch::Exact(revision) => {
                let page = self.list_at(&filter, revision, None, options.limit).await?;
                return Ok(page.into_served_version(subject));
            }
        }

        let page = if cache.is_history_only() {
            let revision = self.store.revision().await?;
            self.list_at(&filter, revision, None, options.limit).await?
        } else {
            self.list_cached(subject, &cache, &filter, options.limit).await?
        };
        Ok(page.into_served_version(subject))
    }

    /// Reads the first page of a list from the watch cache.
    async fn list_cached(
        &self,
        subject: &ResourceRequestContext,
        cache: &WatchCache,
        filter: &ObjectFilter,
        limit: usize,
    ) -> Result<ListPage> {
        // Collecting a list cannot yield, so many large ones in a row would block all threads for seconds.
        if is_large_list(subject, cache, filter) {
            // An in-process client polls this future itself, and may leave it waiting while it does other work.
            self.large_lists.spawn_pass().await.map_err(Error::internal)?;
        }

        let CachedList { revision, entries, remaining, .. } = cache.list(filter, limit);
        cache.ensure_running()?;

        if let Some(storage_cache) = self.catalog().cache(&subject.kind) {
            let activity = storage_cache.activity();
            activity.cache_lists.fetch_add(1, Relaxed);
            activity.returned_from_cache.fetch_add(entries.len() as u64, Relaxed);
        }
        Ok(ListPage::new(filter, revision, entries, remaining))
    }

    /// Returns a replacement for an expired continue token, which resumes the list at the latest revision.
    pub(crate) fn inconsistent_continue_token(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<String> {
        let prefix = keys::prefix(&subject.kind, &subject.namespace);
        let token = ContinueToken::decode(&options.continue_token, &prefix)?;
        Ok(ContinueToken { revision: None, ..token }.encode(&prefix))
    }

    /// Reads a page from the store at `revision`, starting after the key `after`. A `limit` of 0 means none.
    pub(super) async fn list_at(
        &self,
        filter: &ObjectFilter,
        revision: Revision,
        after: Option<Bytes>,
        limit: usize,
    ) -> Result<ListPage> {
        let started = Instant::now();
        let mut fetched = 0;
        let page = self.scan(filter, revision, after, limit, &mut fetched).await?;

        if let Ok(cache) = self.cache(&filter.kind) {
            let activity = cache.activity();
            activity.store_lists.observe(started.elapsed().as_secs_f64());
            activity.fetched_from_store.fetch_add(fetched, Relaxed);
            activity.returned_from_store.fetch_add(page.entries.len() as u64, Relaxed);
        }
        Ok(page)
    }

    /// Fills a page from the store, and counts the objects that it reads in `fetched`. The store cannot evaluate
    /// selectors, so one page may take many batches.
    async fn scan(
        &self,
        filter: &ObjectFilter,
        revision: Revision,
        mut after: Option<Bytes>,
        limit: usize,
        fetched: &mut u64,
    ) -> Result<ListPage> {
        let max_items = if limit == 0 { usize::MAX } else { limit };
        let batch_size = self.scan_batch_size(&filter.kind, max_items);
        let may_match = filter.prefilter();

        let mut entries = Vec::new();
        loop {
            let mut batch = self
                .store
                .list_page(filter.prefix.clone(), after, batch_size, Some(revision))
                .await
                .map_err(map_compacted_error)?;
            let unread = usize::try_from(batch.count).unwrap_or(usize::MAX).saturating_sub(batch.kvs.len());
            after = batch.kvs.last().map(|kv| kv.key.clone());
            *fetched += batch.kvs.len() as u64;

            // The prefilter rules objects out without decoding them.
            batch.kvs.retain(|kv| may_match(&kv.value));

            let mut remaining = unread + batch.kvs.len();
            for entry in self.decode_list_entries(&filter.kind, batch.kvs).await? {
                remaining -= 1;
                if let Some(entry) = entry
                    && filter.matches(&entry)
                {
                    entries.push(entry);
                }
                if entries.len() == max_items {
                    return Ok(ListPage::new(filter, revision, entries, remaining));
                }
            }

            if !batch.more {
                return Ok(ListPage::new(filter, revision, entries, 0));
            }
        }
    }

    /// Returns how many objects of a kind to read from the store at once.
    fn scan_batch_size(&self, kind: &Kind, max_items: usize) -> usize {
        let (objects, bytes) = self.cache(kind).map_or_default(|cache| cache.size());
        let average_bytes = (bytes / objects.max(1)).max(1);
        let batch_size = (SCAN_BATCH_BYTES / average_bytes).clamp(1, SCAN_BATCH_SIZE);

        // Avoid converting more objects than the limit requires.
        if kind.converter().is_some() { batch_size.min(max_items) } else { batch_size }
    }
}

/// Whether a list visits all objects of a large cache, because neither a namespace nor a field narrows it.
fn is_large_list(subject: &ResourceRequestContext, cache: &WatchCache, filter: &ObjectFilter) -> bool {
    let is_indexed = filter.fields.requirements.iter().any(|requirement| requirement.equal);
    if is_indexed || !subject.namespace.is_empty() {
        return false;
    }
    let (objects, _) = cache.size();
    objects >= LARGE_LIST_OBJECTS
}

/// Whether the client has chosen the revision of a list, exactly or through its continue token.
fn is_revision_pinned(subject: &ResourceRequestContext, options: &ListOptions) -> bool {
    if options.continue_token.is_empty() {
        return matches!(options.version, ResourceVersionMatch::Exact(_));
    }
    let prefix = keys::prefix(&subject.kind, &subject.namespace);
    ContinueToken::decode(&options.continue_token, &prefix).is_ok_and(|token| token.revision.is_some())
}

/// Warns the client that its list lacks `count` objects, if any.
fn warn_omitted(subject: &ResourceRequestContext, count: usize) {
    if count > 0 {
        subject.recorder.warn(format!(
            "the list omits {count} stored object(s) that cannot be decoded; the API server's log has their keys"
        ));
    }
}

fn map_compacted_error(error: kube_store::Error) -> Error {
    match error {
        kube_store::Error::Compacted { .. } => Error::Expired(CONTINUE_EXPIRED.to_owned()),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http_body_util::Empty;
    use kube_store::MemoryStore;
    use tokio::task::JoinHandle;
    use tower::ServiceExt;

    use super::*;
    use crate::{ApiServer, User};

    async fn server_with_large_list() -> ApiServer {
        let store = Arc::new(MemoryStore::new());
        for name in 0..LARGE_LIST_OBJECTS {
            let object = format!(r#"{{"metadata":{{"name":"{name}","namespace":"large"}}}}"#);
            store.put(format!("/registry/core/configmaps/large/{name}"), object).await.unwrap();
        }
        ApiServer::builder(store).build().await.unwrap()
    }

    fn list_request(scope: &str) -> http::Request<Empty<Bytes>> {
        http::Request::get(format!("/api/v1{scope}/configmaps?resourceVersion=0")).body(Empty::new()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn large_list_that_is_not_polled_does_not_block_others() {
        let server = server_with_large_list().await;
        let list = || server.as_user(User::admin()).oneshot(list_request(""));
        let mut stalled = Box::pin(list());
        assert!(futures::poll!(&mut stalled).is_pending());
        assert_eq!(list().await.unwrap().status(), 200);
        assert_eq!(stalled.await.unwrap().status(), 200);
    }

    #[tokio::test]
    async fn small_list_overtakes_waiting_large_lists() {
        let server = server_with_large_list().await;
        let list = |scope: &str| tokio::spawn(server.as_user(User::admin()).oneshot(list_request(scope)));
        assert!(list("").await.unwrap().unwrap().status().is_success());
        let large: Vec<_> = (0..20).map(|_| list("")).collect();
        assert!(list("/namespaces/small").await.unwrap().unwrap().status().is_success());
        assert!(!large.iter().all(JoinHandle::is_finished));
        for response in futures::future::join_all(large).await {
            assert!(response.unwrap().unwrap().status().is_success());
        }
    }
}
