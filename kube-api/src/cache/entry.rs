//! Objects and changes in the cache.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kube_store::Revision;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::selectable::Selectable;
use crate::encode::Lengths;
use crate::error::{Error, Result};
use crate::kinds::Kind;
use crate::object;
use crate::selector::{FieldSelector, LabelSelector};

/// What happened to an object, as a watcher sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ChangeKind {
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

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

const SUFFIX: &[u8] = b"}\n";

/// One version of one object.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(super) revision: Revision,
    /// The watch event that this version came with; the object's bytes are a part of it.
    frame: Bytes,
    object: Range<usize>,
    kind: ChangeKind,
    index: Selectable,
    /// The same in other versions, as far as somebody asked for them.
    others: Mutex<Vec<(String, Arc<Self>)>>,
    pub(crate) lengths: Lengths,
}

impl Entry {
    pub(crate) fn new(
        kind: &Kind,
        key: Bytes,
        stored: &[u8],
        revision: Revision,
        change: ChangeKind,
    ) -> Result<Self> {
        // What only a converter can read comes as it is wanted.
        let converted = if kind.converts() && kind.strategy.converter().is_none() {
            let mut value = object::decode(stored, revision)?;
            kind.from_storage(&mut value);
            Some(object::encode(&value)?)
        } else {
            None
        };
        let stored = converted.as_deref().unwrap_or(stored);
        let frame = object::splice(stored, revision, change.prefix(), SUFFIX);
        let object = change.prefix().len()..frame.len().saturating_sub(SUFFIX.len());
        let index = Selectable::read(kind, stored)
            .map_err(|error| Error::internal(format!("stored object: {error}")))?;
        Ok(Self {
            index,
            key,
            revision,
            frame,
            object,
            kind: change,
            others: Mutex::default(),
            lengths: Lengths::default(),
        })
    }

    /// The object as `kind` serves it, which may be another version than the stored one. It is rewritten once, whoever asks.
    pub(crate) fn served(self: &Arc<Self>, kind: &Kind) -> Result<Arc<Self>> {
        if kind.is_stored() || kind.strategy.converter().is_some() {
            return Ok(Arc::clone(self));
        }
        let version = kind.api_version();
        let mut others = self.others.lock();
        if let Some((_, known)) = others.iter().find(|(known, _)| *known == version) {
            return Ok(Arc::clone(known));
        }
        let mut value: Value = serde_json::from_slice(&self.bytes()).map_err(Error::internal)?;
        kind.from_storage(&mut value);
        let frame = object::splice(&object::encode(&value)?, self.revision, self.kind.prefix(), SUFFIX);
        let other = Arc::new(self.framed(self.kind, self.revision, frame));
        others.push((version, Arc::clone(&other)));
        Ok(other)
    }

    /// The same object as it is deleted at a later revision.
    pub(super) fn redated(&self, revision: Revision) -> Self {
        let change = ChangeKind::Deleted;
        let frame = object::with_other_version(&self.bytes(), revision, change.prefix(), SUFFIX);
        self.framed(change, revision, frame)
    }

    /// The same object with other bytes.
    fn framed(&self, change: ChangeKind, revision: Revision, frame: Bytes) -> Self {
        Self {
            key: self.key.clone(),
            revision,
            object: change.prefix().len()..frame.len().saturating_sub(SUFFIX.len()),
            frame,
            kind: change,
            index: self.index.clone(),
            others: Mutex::default(),
            lengths: Lengths::default(),
        }
    }

    /// The bytes that a client reads.
    pub(crate) fn bytes(&self) -> Bytes {
        self.frame.slice(self.object.clone())
    }

    /// The object's labels, which nobody has to decode.
    pub(super) fn labels(&self) -> Map<String, Value> {
        self.index.labels().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }

    /// How many they are.
    pub(crate) fn length(&self) -> usize {
        self.object.len()
    }

    /// About what this takes in memory.
    pub(crate) fn size(&self) -> usize {
        self.frame.len() + 256
    }

    /// The line of a watch that reports this version; one piece and shared whenever it is reported as what it was.
    pub(crate) fn frame(&self, change: ChangeKind) -> Bytes {
        if change == self.kind {
            return self.frame.clone();
        }
        Bytes::from([change.prefix(), &self.bytes(), SUFFIX].concat())
    }
}

/// A change of one object.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    pub(crate) revision: Revision,
    pub(crate) kind: ChangeKind,
    /// The object after it; for a deletion its last state with the revision of the deletion.
    pub(crate) entry: Arc<Entry>,
    pub(crate) previous: Option<Arc<Entry>>,
}

/// Which objects somebody wants.
#[derive(Debug, Clone)]
pub(crate) struct Filter {
    /// The row that the cache reads objects by.
    pub(crate) kind: Arc<Kind>,
    /// Key prefix: the kind's, or that of one namespace.
    pub(crate) prefix: Bytes,
    pub(crate) labels: LabelSelector,
    pub(crate) fields: FieldSelector,
}

impl Filter {
    pub(crate) fn matches(&self, entry: &Entry) -> bool {
        let label = |key: &str| entry.index.labels().find(|(k, _)| *k == key).map(|(_, v)| v);
        entry.key.starts_with(&self.prefix)
            && (self.labels.is_empty() || self.labels.matches(label))
            && (self.fields.is_empty()
                || self.fields.matches(|name| Cow::Borrowed(entry.index.field(&self.kind, name))))
    }

    /// What a change means to somebody who only knows the objects of this filter.
    pub(crate) fn view(&self, change: &Change) -> Option<ChangeKind> {
        let before = change.previous.as_ref().is_some_and(|p| self.matches(p));
        let after = change.kind != ChangeKind::Deleted && self.matches(&change.entry);
        match (before, after) {
            (false, false) => None,
            (false, true) => Some(ChangeKind::Added),
            (true, true) => Some(ChangeKind::Modified),
            (true, false) => Some(ChangeKind::Deleted),
        }
    }

    /// What the client gets for a change: the name of the event and the version of the object in it. An object that leaves
    /// the filter is reported as it was when it was last inside, with the revision of the change.
    pub(crate) fn deliver(&self, change: &Change) -> Option<(ChangeKind, Arc<Entry>)> {
        let view = self.view(change)?;
        let left = view == ChangeKind::Deleted && change.kind != ChangeKind::Deleted;
        let last = change.previous.as_ref().filter(|_| left);
        let entry = last.map(|last| Arc::new(last.redated(change.revision)));
        Some((view, entry.unwrap_or_else(|| Arc::clone(&change.entry))))
    }
}
