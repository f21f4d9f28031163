//! Which objects of a cache somebody wants.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use super::change::{Change, ChangeKind};
use super::entry::Entry;
use crate::kinds::Kind;
use crate::selector::{FieldSelector, LabelSelector};

/// See the module.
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
        entry.key.starts_with(&self.prefix)
            && (self.labels.is_empty() || self.labels.matches(|key| entry.label(key)))
            && (self.fields.is_empty()
                || self.fields.matches(|name| Cow::Borrowed(entry.field(&self.kind, name))))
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

    /// Whether both select the same objects of one cache.
    pub(super) fn is(&self, other: &Self) -> bool {
        (&self.prefix, &self.labels, &self.fields) == (&other.prefix, &other.labels, &other.fields)
    }
}
