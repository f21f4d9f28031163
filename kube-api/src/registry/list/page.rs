//! One page of a list, and its JSON response.

use std::sync::Arc;

use kube_api_http::body::Body;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::chunked::ChunkedList;
use kube_api_schema::versioned_object::JsonListItem;
use kube_api_storage::cache::{CacheEntry, ObjectFilter};
use kube_store::Revision;
use serde_json::{Value, json};

use super::warn_omitted;
use crate::registry::ResourceRequestContext;
use crate::registry::continue_token::ContinueToken;
use crate::registry::present::ItemTypeMeta;

/// One page of a list response.
#[derive(Debug)]
pub(crate) struct ListPage {
    pub(crate) revision: Revision,
    pub(crate) entries: Vec<Arc<CacheEntry>>,
    /// The token for the next page, which is empty on the last.
    pub(crate) continue_token: String,
    /// The `remainingItemCount`, if there are more objects and their number is known.
    pub(crate) remaining: Option<usize>,
}

impl ListPage {
    /// Creates a page that is followed by `unvisited` more objects, which may or may not match `filter`.
    pub(super) fn new(
        filter: &ObjectFilter,
        revision: Revision,
        entries: Vec<Arc<CacheEntry>>,
        unvisited: usize,
    ) -> Self {
        let mut page = Self { revision, entries, continue_token: String::new(), remaining: None };
        if unvisited == 0 {
            return page;
        }

        if let Some(last) = page.entries.last() {
            let token = ContinueToken { revision: Some(revision), after: last.key.clone() };
            page.continue_token = token.encode(&filter.prefix);
        }

        // With a selector, it is unknown how many of the other objects belong to the list.
        if filter.labels.is_empty() && filter.fields.is_empty() {
            page.remaining = Some(unvisited);
        }
        page
    }

    /// Converts the page to the requested version. Objects that fail to convert are skipped with a warning.
    pub(super) fn into_served_version(mut self, subject: &ResourceRequestContext) -> Self {
        if subject.kind.is_storage_version() {
            return self;
        }

        let mut served = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            match entry.in_version_of(&subject.kind) {
                Ok(converted) => served.push(converted),
                Err(error) => {
                    tracing::error!(key = ?entry.key, %error, "failed to convert stored object, so the list omits it");
                }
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
    pub(crate) fn metadata(&self) -> Value {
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
    pub(crate) fn fields(&self, kind: &Kind) -> Value {
        json!({"kind": kind.list_kind(), "apiVersion": kind.api_version(), "metadata": self.metadata()})
    }

    /// Returns the response body, which is assembled from the objects' shared bytes while the client reads it.
    pub(crate) fn body(&self, kind: &Kind, type_meta: ItemTypeMeta) -> Body {
        let entries = self.entries.clone().into_iter();
        let items = entries.map(move |entry| entry.object().into_list_item(omitted_bytes(&entry, type_meta)));
        let fields = self.fields(kind);
        let mut list = ChunkedList::new(&fields, "items", items);

        // The entries know their lengths, so the body's size is known before any object is decompressed.
        let item_bytes = self
            .entries
            .iter()
            .map(|entry| JsonListItem::length_of(entry.length(), omitted_bytes(entry, type_meta)))
            .sum();
        let size = list.size(self.entries.len(), item_bytes);
        list.reserve(size);
        Body::lazy(list, Some(size))
    }
}

/// Returns the length of the `kind` and `apiVersion` that an entry loses as a list item.
fn omitted_bytes(entry: &CacheEntry, type_meta: ItemTypeMeta) -> u16 {
    match type_meta {
        ItemTypeMeta::Included => 0,
        ItemTypeMeta::Omitted => entry.type_meta_length,
    }
}
