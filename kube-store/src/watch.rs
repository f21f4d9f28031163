//! Watch requests, events and streams.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::Stream;

use crate::{KeyRange, KeyValue, Result, Revision};

/// A request to watch a range of keys, starting at a revision.
///
/// To miss no change after a list, watch from the next revision:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use futures::StreamExt;
/// use kube_store::{MemoryStore, Store, StoreExt, WatchRequest};
///
/// let store = MemoryStore::new();
/// let listed = store.list("/pods/").await?;
/// store.put("/pods/web", "v1").await?;
///
/// let mut changes = store.watch(WatchRequest::prefix("/pods/").from_revision(listed.revision + 1)).await?;
/// assert_eq!(changes.next().await.unwrap()?.events[0].kv.key, "/pods/web");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys to watch.
    pub range: KeyRange,
    /// The first revision to report; `None` or a number below 1 for changes after the call. It may be a future
    /// revision, in which case there are no progress notifications until the store approaches it.
    pub start_revision: Option<Revision>,
    /// Whether each event includes the previous key-value pair.
    pub prev_kv: bool,
    /// The kinds of events to deliver.
    pub filter: EventFilter,
    /// Send periodic progress notifications (empty responses) while the watch is idle; the store's configuration sets
    /// the interval.
    pub progress_notify: bool,
}

/// Selects the kinds of events that a watch delivers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum EventFilter {
    /// Delivers both put and delete events.
    #[default]
    All,
    /// Delivers only put events.
    PutsOnly,
    /// Delivers only delete events.
    DeletesOnly,
    /// No events, only progress notifications.
    Nothing,
}

impl EventFilter {
    /// Returns whether an event of this kind passes the filter.
    pub fn admits(self, kind: EventKind) -> bool {
        match self {
            Self::All => true,
            Self::PutsOnly => kind == EventKind::Put,
            Self::DeletesOnly => kind == EventKind::Delete,
            Self::Nothing => false,
        }
    }
}

impl WatchRequest {
    /// Creates a request to watch `range` for future changes.
    pub fn new(range: KeyRange) -> Self {
        Self { range, start_revision: None, prev_kv: false, filter: EventFilter::All, progress_notify: false }
    }

    /// Creates a request to watch a single key for future changes.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::Key(key.into()))
    }

    /// Creates a request to watch all keys that start with `prefix` for future changes.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        Self::new(KeyRange::Prefix(prefix.into()))
    }

    /// Starts the watch at this revision, inclusive.
    #[must_use]
    pub fn from_revision(mut self, revision: Revision) -> Self {
        self.start_revision = Some(revision);
        self
    }

    /// Requests the previous key-value pair with each event (`prev_kv`).
    #[must_use]
    pub fn with_prev(mut self) -> Self {
        self.prev_kv = true;
        self
    }

    /// Requests periodic progress notifications.
    #[must_use]
    pub fn with_progress(mut self) -> Self {
        self.progress_notify = true;
        self
    }
}

/// The events of one revision, or a progress notification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchResponse {
    /// The revision of the events. With this response, everything up to this revision has been delivered.
    pub revision: Revision,
    /// All watched changes of this revision, in transaction order. Empty for a progress notification.
    pub events: Vec<Event>,
}

/// A watch event: one change to one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Whether the key was written or deleted.
    pub kind: EventKind,
    /// The key-value pair after the change. For a delete, only the key and the mod revision are set.
    pub kv: KeyValue,
    /// The previous key-value pair, if it existed, was requested and has not been compacted.
    pub prev: Option<KeyValue>,
}

/// The type of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or updated.
    Put,
    /// The key was deleted.
    Delete,
}

/// A watch: a stream of [`WatchResponse`]s with strictly increasing revisions (progress notifications may
/// repeat the last one). The stream ends after an error. Dropping it cancels the watch.
pub struct WatchStream {
    revision: Revision,
    progress: WatchProgress,
    responses: Pin<Box<dyn Stream<Item = Result<WatchResponse>> + Send>>,
}

impl WatchStream {
    /// Wraps an implementation's stream. `revision` is the store's revision when the watch was established.
    pub fn new(
        revision: Revision,
        progress: WatchProgress,
        responses: impl Stream<Item = Result<WatchResponse>> + Send + 'static,
    ) -> Self {
        Self { revision, progress, responses: Box::pin(responses) }
    }

    /// The store's revision when the watch was established: without a start revision, events begin right after it.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// A handle for requesting progress notifications while the stream is read elsewhere.
    pub fn progress(&self) -> WatchProgress {
        self.progress.clone()
    }
}

impl Stream for WatchStream {
    type Item = Result<WatchResponse>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.responses.as_mut().poll_next(cx)
    }
}

impl fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchStream").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// Requests a progress notification: an empty response with the store's current revision, sent once the watcher has
/// delivered everything up to it. Several requests may be answered by one notification.
#[derive(Clone)]
pub struct WatchProgress {
    request: Arc<dyn Fn() + Send + Sync>,
    /// Whether a notification follows all earlier events; `true` unless the store changes it. With etcd before 3.4.31
    /// and 3.5.13, it can overtake those of a key that was created and deleted again. The watch fails when they arrive.
    pub is_exact: bool,
}

impl WatchProgress {
    /// Wraps an implementation's progress request callback.
    pub fn new(request: impl Fn() + Send + Sync + 'static) -> Self {
        Self { request: Arc::new(request), is_exact: true }
    }

    /// Requests a progress notification. Does nothing if the stream has been dropped.
    pub fn request(&self) {
        (self.request)();
    }
}

impl fmt::Debug for WatchProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WatchProgress")
    }
}
