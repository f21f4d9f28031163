//! Collections.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::pieces::List;
use kube_api_storage::body::Body;
use kube_api_storage::cache::{Entry, Filter};
use kube_api_storage::keys;
use kube_api_storage::request::{ListOptions, VersionMatch};
use kube_store::{Revision, StoreExt};
use serde_json::json;

use super::token::Continue;
use super::{Registry, Subject};

/// How many keys are read from the store at a time when a page is filled through selectors.
const SCAN: usize = 500;

/// A page of a collection.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) revision: Revision,
    pub(crate) entries: Vec<Arc<Entry>>,
    pub(crate) continue_token: String,
    pub(crate) remaining: Option<usize>,
}

impl Registry {
    /// One page, with a warning if the collection has objects that cannot be decoded. These keep nobody from the others.
    pub(crate) async fn list(&self, subject: &Subject, options: &ListOptions) -> Result<Page> {
        let page = self.list_decodable(subject, options).await?;
        if let Ok(cache) = self.cache(&subject.kind) {
            warn_omitted(cache.undecodable(&keys::prefix(&subject.kind, &subject.namespace)));
        }
        Ok(page)
    }

    /// The newest state and whatever the cache has come from the cache, a given revision, further pages and events from
    /// the store.
    async fn list_decodable(&self, subject: &Subject, options: &ListOptions) -> Result<Page> {
        let filter = self.filter(&subject.kind, &subject.namespace, &subject.name, options)?;
        let cache = self.shown(&subject.kind)?;
        if !options.continue_token.is_empty() {
            let mut token = Continue::decode(&options.continue_token, &filter.prefix)?;
            if token.revision == 0 {
                cache.wait_fresh().await?;
                token.revision = cache.list(&filter, 1).0;
            }
            let page = self.list_at(&filter, token.revision, Some(token.after), options.limit).await?;
            return Ok(page.served(&subject.kind));
        }
        cache.wait_ready().await?;
        match options.version {
            VersionMatch::Latest if !cache.is_hollow() => cache.wait_fresh().await?,
            VersionMatch::Latest | VersionMatch::Any => {}
            VersionMatch::NotOlderThan(revision) => cache.wait_for(revision).await?,
            VersionMatch::Exact(revision) => {
                let page = self.list_at(&filter, revision, None, options.limit).await?;
                return Ok(page.served(&subject.kind));
            }
        }
        if cache.is_hollow() {
            let page = self.list_at(&filter, self.store.revision().await?, None, options.limit).await?;
            return Ok(page.served(&subject.kind));
        }
        let (revision, entries, rest) = cache.list(&filter, options.limit);
        cache.goes_on()?;
        Ok(page(&filter, revision, entries, rest).served(&subject.kind))
    }

    /// The token by which a list goes on whose own is too old: with the rest as it is now.
    pub(crate) fn rest_of(&self, subject: &Subject, options: &ListOptions) -> Result<String> {
        let prefix = keys::prefix(&subject.kind, &subject.namespace);
        let token = Continue::decode(&options.continue_token, &prefix)?;
        Ok(Continue { revision: 0, ..token }.encode(&prefix))
    }

    pub(super) async fn list_at(
        &self,
        filter: &Filter,
        revision: Revision,
        after: Option<Bytes>,
        limit: usize,
    ) -> Result<Page> {
        let (mut after, mut entries) = (after, Vec::new());
        let wanted = if limit == 0 { usize::MAX } else { limit };
        // Nobody converts more than are wanted.
        let scan = if filter.kind.strategy.converter().is_some() { wanted.min(SCAN) } else { SCAN };
        let may_match = filter.sieve();
        loop {
            let range = self.store.list_page(filter.prefix.clone(), after, scan, Some(revision)).await;
            let mut range = range.map_err(expired)?;
            let mut rest = usize::try_from(range.count).unwrap_or(usize::MAX).saturating_sub(range.kvs.len());
            after = range.kvs.last().map(|kv| kv.key.clone());
            range.kvs.retain(|kv| may_match(&kv.value));
            rest += range.kvs.len();
            for entry in self.entries(&filter.kind, range.kvs).await? {
                rest -= 1;
                entries.extend(entry.filter(|entry| filter.matches(entry)));
                if entries.len() == wanted {
                    return Ok(page(filter, revision, entries, rest));
                }
            }
            if !range.more {
                return Ok(page(filter, revision, entries, 0));
            }
        }
    }
}

fn warn_omitted(count: usize) {
    if count > 0 {
        notes::warn(format!(
            "the list omits {count} stored object(s) that cannot be decoded; the API server's log has their keys"
        ));
    }
}

fn expired(error: kube_store::Error) -> Error {
    match error {
        kube_store::Error::Compacted { .. } => Error::Expired(
            "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.".to_owned(),
        ),
        other => other.into(),
    }
}

fn page(filter: &Filter, revision: Revision, entries: Vec<Arc<Entry>>, rest: usize) -> Page {
    let last = entries.last().filter(|_| rest > 0);
    let token = last.map(|e| Continue { revision, after: e.key.clone() }.encode(&filter.prefix));
    let exact = filter.labels.is_empty() && filter.fields.is_empty();
    let remaining = (rest > 0 && exact).then_some(rest);
    Page { revision, entries, continue_token: token.unwrap_or_default(), remaining }
}

impl Page {
    /// The page in the version of `kind`. What cannot be rewritten keeps nobody from the others.
    fn served(mut self, kind: &Kind) -> Self {
        if !kind.is_stored() {
            let served = |entry: &Arc<Entry>| {
                let log = |error: &Error| tracing::error!(key = ?entry.key, %error, "failed to convert stored object");
                entry.served(kind).inspect_err(log).ok()
            };
            let listed = self.entries.len();
            self.entries = self.entries.iter().filter_map(served).collect();
            warn_omitted(listed - self.entries.len());
        }
        self
    }

    /// The list's metadata.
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

    /// What the list says beside its items.
    pub(crate) fn fields(&self, kind: &Kind) -> serde_json::Value {
        let (name, version) = (kind.list_kind(), kind.api_version());
        json!({"kind": name, "apiVersion": version, "metadata": self.metadata()})
    }

    /// The list as clients read it: the objects' shared bytes one after another, put together while they are read.
    pub(crate) fn body(&self, kind: &Kind) -> Body {
        let fields = self.fields(kind);
        let bytes = self.entries.iter().map(|entry| entry.length()).sum();
        let items = self.entries.clone().into_iter().map(|entry| entry.object());
        let mut list = List::new(&fields, "items", items);
        let size = list.size(self.entries.len(), bytes);
        list.reserve(size);
        Body::made(list, Some(size))
    }
}
