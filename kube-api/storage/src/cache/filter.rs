//! Selects cached objects for a list or watch.
#![expect(missing_docs, reason = "internal")]

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use kube_api_kinds::kinds::Kind;
use kube_api_values::selector::{FieldSelector, LabelSelector};
use memchr::memmem::Finder;

use super::change::{ObjectChange, WatchEventType};
use super::entry::CacheEntry;

/// A key prefix, label selector and field selector that together select cached objects.
#[derive(Debug, Clone)]
pub struct ObjectFilter {
    /// The `Kind` descriptor with which the watch cache decodes objects and evaluates selectors.
    pub kind: Arc<Kind>,
    /// The key prefix of the whole resource, or of one namespace.
    pub prefix: Bytes,
    pub labels: LabelSelector,
    pub fields: FieldSelector,
}

impl ObjectFilter {
    pub fn matches(&self, entry: &CacheEntry) -> bool {
        entry.key.starts_with(&self.prefix)
            && (self.labels.is_empty() || self.labels.matches(|key| entry.label(key)))
            && (self.fields.is_empty()
                || self.fields.matches(|name| Cow::Borrowed(entry.field(&self.kind, name))))
    }

    /// Returns a cheap substring test that rules out stored Events without decoding them. `kubectl describe`
    /// selects one object's Events among all.
    pub fn prefilter(&self) -> impl Fn(&[u8]) -> bool {
        // The selectable fields of Events are strings, and a string without special characters appears
        // verbatim in JSON unless the JSON uses `\u` escapes.
        let mut needles = Vec::new();
        if self.kind.rules.lifecycle().expires {
            for requirement in &self.fields.requirements {
                let is_plain = requirement
                    .value
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte));
                if requirement.equal && is_plain {
                    needles.push(Finder::new(&requirement.value));
                }
            }
        }

        let escape = Finder::new("\\u");
        move |stored| {
            needles.iter().all(|needle| needle.find(stored).is_some()) || escape.find(stored).is_some()
        }
    }

    /// Returns the event type that a watcher with this filter sees for a change, if any.
    pub fn event_type(&self, change: &ObjectChange) -> Option<WatchEventType> {
        let before = change.previous.as_ref().is_some_and(|p| self.matches(p));
        let after = change.kind != WatchEventType::Deleted && self.matches(&change.entry);
        match (before, after) {
            (false, false) => None,
            (false, true) => Some(WatchEventType::Added),
            (true, true) => Some(WatchEventType::Modified),
            (true, false) => Some(WatchEventType::Deleted),
        }
    }

    /// Returns the field and value of the first equality requirement in the field selector.
    pub(super) fn exact_field(&self) -> Option<(&str, &str)> {
        let exact = self.fields.requirements.iter().find(|requirement| requirement.equal)?;
        Some((&exact.field, &exact.value))
    }

    /// Returns whether both filters select the same objects of one cache.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.prefix == other.prefix && self.labels == other.labels && self.fields == other.fields
    }
}
