//! Object changes in the watch cache, and the watch events made from them.
#![expect(missing_docs, reason = "internal")]

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use kube_store::{Event, EventKind, KeyValue, Revision};

use super::entry::CacheEntry;

/// The type of a watch event: `ADDED`, `MODIFIED` or `DELETED`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum WatchEventType {
    Added,
    Modified,
    Deleted,
}

impl WatchEventType {
    fn prefix(self) -> &'static [u8] {
        match self {
            Self::Added => b"{\"type\":\"ADDED\",\"object\":",
            Self::Modified => b"{\"type\":\"MODIFIED\",\"object\":",
            Self::Deleted => b"{\"type\":\"DELETED\",\"object\":",
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// A watch event, shared by all watchers that receive it so that it is encoded only once.
#[derive(Debug)]
pub struct SharedWatchEvent {
    pub kind: WatchEventType,
    pub entry: Arc<CacheEntry>,
    json_line: OnceLock<Bytes>,
}

impl SharedWatchEvent {
    pub fn new(kind: WatchEventType, entry: Arc<CacheEntry>) -> Self {
        Self { kind, entry, json_line: OnceLock::new() }
    }

    /// Returns the event as one line of a JSON watch stream.
    pub fn json_line(&self) -> Bytes {
        self.json_line.get_or_init(|| self.entry.object().with_affixes(self.kind.prefix(), b"}\n")).clone()
    }
}

/// A change of one object in the watch cache.
#[derive(Debug, Clone)]
pub struct ObjectChange {
    pub revision: Revision,
    pub kind: WatchEventType,
    /// The object after the change. For a delete, its last state with the revision of the delete.
    pub entry: Arc<CacheEntry>,
    pub(crate) previous: Option<Arc<CacheEntry>>,
}

impl ObjectChange {
    /// Builds a change from a store event. Returns `None` if `read` cannot decode the object, or a deleted
    /// object was not cached.
    pub(super) fn from_event(
        event: Event,
        revision: Revision,
        previous: Option<Arc<CacheEntry>>,
        read: impl Fn(KeyValue) -> Option<Arc<CacheEntry>>,
    ) -> Option<Self> {
        let kind = match event.kind {
            EventKind::Delete => WatchEventType::Deleted,
            EventKind::Put if previous.is_some() => WatchEventType::Modified,
            EventKind::Put => WatchEventType::Added,
        };
        let entry = match event.kind {
            EventKind::Delete => Arc::new(previous.as_ref()?.with_revision(revision)),
            EventKind::Put => read(KeyValue { mod_revision: revision, ..event.kv })?,
        };
        Some(Self { revision, kind, entry, previous })
    }

    /// Builds a change from a store event, taking the previous object from the event's `prev` instead of the cache.
    pub(super) fn from_event_with_prev(
        mut event: Event,
        revision: Revision,
        read: impl Fn(KeyValue) -> Option<Arc<CacheEntry>>,
    ) -> Result<Option<Self>> {
        let is_new = event.kind == EventKind::Put && event.kv.version == 1;
        let previous = event.prev.take().and_then(&read);
        if previous.is_none() && !is_new {
            return Err(Error::Expired(format!("what revision {revision} replaced is gone or unreadable")));
        }
        Ok(Self::from_event(event, revision, previous, read))
    }

    /// Estimates the memory that the change keeps alive, in bytes. The previous object usually belongs to an earlier
    /// change too, so it counts only if it is the larger one.
    pub(super) fn size(&self) -> usize {
        self.entry.size().max(self.previous.as_ref().map_or(0, |previous| previous.size()))
    }

    /// Builds the watch event of the given type for this change. An object that stops matching a watcher's
    /// selectors is reported in its last matching state, with the revision of the change.
    pub(super) fn to_watch_event(&self, view: WatchEventType) -> Arc<SharedWatchEvent> {
        let left_filter = view == WatchEventType::Deleted && self.kind != WatchEventType::Deleted;
        let entry = match &self.previous {
            Some(last) if left_filter => Arc::new(last.with_revision(self.revision)),
            _ => Arc::clone(&self.entry),
        };
        Arc::new(SharedWatchEvent::new(view, entry))
    }
}
