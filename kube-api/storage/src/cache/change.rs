//! Changes in the cache.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube_api_schema::error::{Error, Result};
use kube_store::{Event, EventKind, KeyValue, Revision};

use super::entry::Entry;

/// What happened to an object, as a watcher sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ChangeKind {
    Added,
    Modified,
    Deleted,
}

impl ChangeKind {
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

/// What watchers are told of an object, shared by all who are told the same.
#[derive(Debug)]
pub struct Told {
    pub kind: ChangeKind,
    pub entry: Arc<Entry>,
    line: OnceLock<Bytes>,
}

impl Told {
    pub fn new(kind: ChangeKind, entry: Arc<Entry>) -> Self {
        Self { kind, entry, line: OnceLock::new() }
    }

    /// The line of a watch in JSON.
    pub fn line(&self) -> Bytes {
        self.line.get_or_init(|| self.entry.object().between(self.kind.prefix(), b"}\n")).clone()
    }
}

/// A change of one object.
#[derive(Debug, Clone)]
pub struct Change {
    pub revision: Revision,
    pub kind: ChangeKind,
    /// The object after it; for a deletion its last state with the revision of the deletion.
    pub entry: Arc<Entry>,
    pub(crate) previous: Option<Arc<Entry>>,
}

impl Change {
    /// The change that an event of the store is; none if it is about something that cannot be `read`.
    pub(super) fn of(
        event: Event,
        revision: Revision,
        previous: Option<Arc<Entry>>,
        read: impl Fn(KeyValue) -> Option<Arc<Entry>>,
    ) -> Option<Self> {
        let put = || read(KeyValue { mod_revision: revision, ..event.kv });
        let (kind, entry) = match (event.kind, &previous) {
            (EventKind::Delete, last) => (ChangeKind::Deleted, Arc::new(last.as_ref()?.redated(revision))),
            (EventKind::Put, None) => (ChangeKind::Added, put()?),
            (EventKind::Put, Some(_)) => (ChangeKind::Modified, put()?),
        };
        Some(Self { revision, kind, entry, previous })
    }

    /// The same by what the store says of the object before it.
    pub(super) fn told_by(
        mut event: Event,
        revision: Revision,
        read: impl Fn(KeyValue) -> Option<Arc<Entry>>,
    ) -> Result<Option<Self>> {
        let is_new = event.kind == EventKind::Put && event.kv.version == 1;
        let previous = event.prev.take().and_then(&read);
        if previous.is_none() && !is_new {
            return Err(Error::Expired(format!("what revision {revision} replaced is gone or unreadable")));
        }
        Ok(Self::of(event, revision, previous, read))
    }

    /// What somebody gets who sees it as `view`. An object that leaves a filter is reported as it was when it was last inside, with the
    /// revision of the change.
    pub(super) fn told(&self, view: ChangeKind) -> Arc<Told> {
        let left = view == ChangeKind::Deleted && self.kind != ChangeKind::Deleted;
        let entry = self.previous.as_ref().filter(|_| left).map(|last| Arc::new(last.redated(self.revision)));
        Arc::new(Told::new(view, entry.unwrap_or_else(|| Arc::clone(&self.entry))))
    }
}
