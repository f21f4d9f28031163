//! Which objects of a cache somebody wants.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::selector::{FieldSelector, LabelSelector};
use memchr::memmem::Finder;

use super::change::{Change, ChangeKind};
use super::entry::Entry;

/// See the module.
#[derive(Debug, Clone)]
pub struct Filter {
    /// The row that the cache reads objects by.
    pub kind: Arc<Kind>,
    /// Key prefix: the kind's, or that of one namespace.
    pub prefix: Bytes,
    pub labels: LabelSelector,
    pub fields: FieldSelector,
}

impl Filter {
    pub fn matches(&self, entry: &Entry) -> bool {
        entry.key.starts_with(&self.prefix)
            && (self.labels.is_empty() || self.labels.matches(|key| entry.label(key)))
            && (self.fields.is_empty()
                || self.fields.matches(|name| Cow::Borrowed(entry.field(&self.kind, name))))
    }

    /// Tells stored events that cannot match without reading them: `kubectl describe` asks for those of one object among all.
    pub fn sieve(&self) -> impl Fn(&[u8]) -> bool {
        // The fields of events are texts, and such a one stands as it is in JSON, unless letters are given by their numbers.
        let is_plain =
            |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte));
        let wanted = self.fields.requirements.iter().filter(|_| self.kind.strategy.lifecycle().expires);
        let words: Vec<_> = wanted
            .filter(|one| one.equal && is_plain(&one.value))
            .map(|one| Finder::new(&one.value))
            .collect();
        let escape = Finder::new("\\u");
        move |stored| words.iter().all(|word| word.find(stored).is_some()) || escape.find(stored).is_some()
    }

    /// What a change means to somebody who only knows the objects of this filter.
    pub fn view(&self, change: &Change) -> Option<ChangeKind> {
        let before = change.previous.as_ref().is_some_and(|p| self.matches(p));
        let after = change.kind != ChangeKind::Deleted && self.matches(&change.entry);
        match (before, after) {
            (false, false) => None,
            (false, true) => Some(ChangeKind::Added),
            (true, true) => Some(ChangeKind::Modified),
            (true, false) => Some(ChangeKind::Deleted),
        }
    }

    /// A field and the one value that it must have.
    pub(super) fn exact_field(&self) -> Option<(&str, &str)> {
        let exact = self.fields.requirements.iter().find(|wanted| wanted.equal)?;
        Some((&exact.field, &exact.value))
    }

    /// Whether both select the same objects of one cache.
    pub(super) fn is(&self, other: &Self) -> bool {
        (&self.prefix, &self.labels, &self.fields) == (&other.prefix, &other.labels, &other.fields)
    }
}
