//! The `list` verb and pagination.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use kube_api_http::body::Body;
use kube_api_http::request::{ListOptions, ResourceVersionMatch};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::chunked::ChunkedList;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::versioned_object::JsonListItem;
use kube_api_storage::cache::{CacheEntry, CachedList, ObjectFilter};
use kube_api_storage::keys;
use kube_store::{Revision, StoreExt};
use serde_json::json;
use tokio::time::Instant;

use super::continue_token::ContinueToken;
use super::present::ItemTypeMeta;
use super::{Registry, ResourceRequestContext};

/// The number of keys read from the store per batch while filling a filtered page.
const SCAN_BATCH_SIZE: usize = 500;
/// Batches of large objects are shorter, so that they have about this size.
const SCAN_BATCH_BYTES: usize = 4 << 20;
/// The number of attempts to read the latest revision before the store compacts it.
const MAX_LIST_ATTEMPTS: usize = 4;
/// The number of objects from which collecting a list occupies a thread for milliseconds.
const LARGE_LIST_OBJECTS: usize = 5_000;

/// One page of a list response.
#[derive(Debug)]
pub(crate) struct ListPage {
    pub(crate) revision: Revision,
    pub(crate) entries: Vec<Arc<CacheEntry>>,
    pub(crate) continue_token: String,
    pub(crate) remaining: Option<usize>,
}

impl Registry {
    /// Lists one page. Objects that cannot be decoded are skipped with a warning.
    pub(crate) async fn list(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<ListPage> {
        for _ in 0..MAX_LIST_ATTEMPTS {
            let page = match self.list_decodable(subject, options).await {
                Err(Error::Expired(_)) if !names_revision(subject, options) => continue,
                page => page?,
            };
            if let Ok(cache) = self.cache(&subject.kind) {
                warn_omitted(subject, cache.undecodable(&keys::prefix(&subject.kind, &subject.namespace)));
            }
            return Ok(page);
        }
        let message = "the store's history was compacted during the list, please try again later";
        Err(Error::TooManyRequests(message.to_owned()))
    }

    /// Serves a list from the watch cache where possible. Exact revisions, continuation pages and Events are
    /// read from the store.
    async fn list_decodable(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<ListPage> {
        let filter = self.filter(&subject.kind, &subject.namespace, &subject.name, options)?;
        let cache = self.versioned_cache(&subject.kind)?;
        if !options.continue_token.is_empty() {
            let mut token = ContinueToken::decode(&options.continue_token, &filter.prefix)?;
            if token.revision == 0 {
                cache.wait_fresh().await?;
                token.revision = cache.list(&filter, 1).revision;
            }
            let page = self.list_at(&filter, token.revision, Some(token.after), options.limit).await?;
            return Ok(page.into_served_version(subject));
        }

        let may_bypass = subject.kind.converter().is_some() && !subject.namespace.is_empty();
        if may_bypass && let Some(revision) = Box::pin(self.converted_cache_bypass(subject, options)).await? {
            return self.list_at(&filter, revision, None, options.limit).await;
        }
        cache.wait_ready().await?;
        match options.version {
            ResourceVersionMatch::Latest if !may_bypass && !cache.is_history_only() => {
                cache.wait_fresh().await?
            }
            ResourceVersionMatch::Latest | ResourceVersionMatch::Any => {}
            ResourceVersionMatch::NotOlderThan(revision) => cache.wait_for(revision).await?,
            ResourceVersionMatch::Exact(revision) => {
                let page = self.list_at(&filter, revision, None, options.limit).await?;
                return Ok(page.into_served_version(subject));
            }
        }

        if cache.is_history_only() {
            let page = self.list_at(&filter, self.store.revision().await?, None, options.limit).await?;
            return Ok(page.into_served_version(subject));
        }

        // Collecting a list cannot yield, so many large ones in a row would block all threads for seconds.
        let is_indexed = filter.fields.requirements.iter().any(|requirement| requirement.equal);
        if subject.namespace.is_empty() && !is_indexed && cache.size().0 >= LARGE_LIST_OBJECTS {
            // An in-process client polls this future itself, and may leave it waiting while it does other work.
            self.large_lists.spawn_pass().await.map_err(Error::internal)?;
        }
        let CachedList { revision, entries, remaining: rest, .. } = cache.list(&filter, options.limit);
        cache.ensure_running()?;
        if let Some(stored) = self.catalog().cache(&subject.kind) {
            stored.activity().cache_lists.fetch_add(1, Relaxed);
            stored.activity().returned_from_cache.fetch_add(entries.len() as u64, Relaxed);
        }
        Ok(build_page(&filter, revision, entries, rest).into_served_version(subject))
    }

    /// Returns a replacement for an expired continue token, which resumes the list at the latest revision.
    pub(crate) fn inconsistent_continue_token(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
    ) -> Result<String> {
        let prefix = keys::prefix(&subject.kind, &subject.namespace);
        let token = ContinueToken::decode(&options.continue_token, &prefix)?;
        Ok(ContinueToken { revision: 0, ..token }.encode(&prefix))
    }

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

    /// Fills a page from the store, and counts the objects that it reads in `fetched`.
    async fn scan(
        &self,
        filter: &ObjectFilter,
        revision: Revision,
        after: Option<Bytes>,
        limit: usize,
        fetched: &mut u64,
    ) -> Result<ListPage> {
        let mut after = after;
        let mut entries = Vec::new();
        let max_items = if limit == 0 { usize::MAX } else { limit };
        let (objects, bytes) = self.cache(&filter.kind).map(|cache| cache.size()).unwrap_or_default();
        let mut batch_size = (SCAN_BATCH_BYTES / (bytes / objects.max(1)).max(1)).clamp(1, SCAN_BATCH_SIZE);
        // Avoid converting more objects than the limit requires.
        if filter.kind.converter().is_some() {
            batch_size = batch_size.min(max_items);
        }
        let may_match = filter.prefilter();
        loop {
            let range = self.store.list_page(filter.prefix.clone(), after, batch_size, Some(revision)).await;
            let mut range = range.map_err(map_compacted_error)?;
            let mut rest = usize::try_from(range.count).unwrap_or(usize::MAX).saturating_sub(range.kvs.len());
            after = range.kvs.last().map(|kv| kv.key.clone());
            *fetched += range.kvs.len() as u64;
            range.kvs.retain(|kv| may_match(&kv.value));
            rest += range.kvs.len();
            for entry in self.decode_list_entries(&filter.kind, range.kvs).await? {
                rest -= 1;
                entries.extend(entry.filter(|entry| filter.matches(entry)));
                if entries.len() == max_items {
                    return Ok(build_page(filter, revision, entries, rest));
                }
            }
            if !range.more {
                return Ok(build_page(filter, revision, entries, 0));
            }
        }
    }
}

/// Whether the client has chosen the revision of a list, so that no other will do.
fn names_revision(subject: &ResourceRequestContext, options: &ListOptions) -> bool {
    if options.continue_token.is_empty() {
        return matches!(options.version, ResourceVersionMatch::Exact(_));
    }
    let prefix = keys::prefix(&subject.kind, &subject.namespace);
    ContinueToken::decode(&options.continue_token, &prefix).is_ok_and(|token| token.revision != 0)
}

fn warn_omitted(subject: &ResourceRequestContext, count: usize) {
    if count > 0 {
        subject.recorder.warn(format!(
            "the list omits {count} stored object(s) that cannot be decoded; the API server's log has their keys"
        ));
    }
}

fn map_compacted_error(error: kube_store::Error) -> Error {
    match error {
        kube_store::Error::Compacted { .. } => Error::Expired(
            "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.".to_owned(),
        ),
        other => other.into(),
    }
}

fn build_page(
    filter: &ObjectFilter,
    revision: Revision,
    entries: Vec<Arc<CacheEntry>>,
    rest: usize,
) -> ListPage {
    let last = entries.last().filter(|_| rest > 0);
    let token = last.map(|e| ContinueToken { revision, after: e.key.clone() }.encode(&filter.prefix));
    let exact = filter.labels.is_empty() && filter.fields.is_empty();
    let remaining = (rest > 0 && exact).then_some(rest);
    ListPage { revision, entries, continue_token: token.unwrap_or_default(), remaining }
}

impl ListPage {
    /// Converts the page to the requested version. Objects that fail to convert are skipped with a warning.
    fn into_served_version(mut self, subject: &ResourceRequestContext) -> Self {
        if subject.kind.is_storage_version() {
            return self;
        }

        let mut served = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            match entry.in_version_of(&subject.kind) {
                Ok(converted) => served.push(converted),
                Err(error) => tracing::error!(key = ?entry.key, %error, "failed to convert stored object"),
            }
        }

        warn_omitted(subject, self.entries.len() - served.len());
        self.entries = served;
        self
    }

    /// Estimates the memory that the page keeps alive once its objects have been replaced, in bytes.
    pub(crate) fn size(&self) -> usize {
        self.entries.iter().map(|entry| entry.size()).sum()
    }

    /// Returns the `ListMeta` of the response.
    pub(crate) fn metadata(&self) -> serde_json::Value {
        let mut metadata = json!({"resourceVersion": self.revision.to_string()});
        if !self.continue_token.is_empty() {
            metadata["continue"] = self.continue_token.as_str().into();
        }
        if let Some(remaining) = self.remaining {
            metadata["remainingItemCount"] = remaining.into();
        }
        metadata
    }

    /// Returns the top-level fields of the list response other than `items`.
    pub(crate) fn fields(&self, kind: &Kind) -> serde_json::Value {
        let name = kind.list_kind();
        let version = kind.api_version();
        json!({"kind": name, "apiVersion": version, "metadata": self.metadata()})
    }

    /// Returns the response body, which is assembled from the objects' shared bytes while the client reads it.
    pub(crate) fn body(&self, kind: &Kind, type_meta: ItemTypeMeta) -> Body {
        let omitted = move |entry: &CacheEntry| match type_meta {
            ItemTypeMeta::Included => 0,
            ItemTypeMeta::Omitted => entry.type_meta_length,
        };
        let fields = self.fields(kind);
        let bytes =
            self.entries.iter().map(|entry| JsonListItem::length_of(entry.length(), omitted(entry))).sum();
        let items =
            self.entries.clone().into_iter().map(move |entry| entry.object().into_list_item(omitted(&entry)));
        let mut list = ChunkedList::new(&fields, "items", items);
        let size = list.size(self.entries.len(), bytes);
        list.reserve(size);
        Body::lazy(list, Some(size))
    }
}

#[cfg(test)]
mod tests {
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
