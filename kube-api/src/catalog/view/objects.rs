//! The watched API objects from which derived state, such as compiled RBAC rules, is computed.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube_api_schema::nesting;
use kube_api_schema::versioned_object::VersionedObject;
use kube_api_storage::cache::CacheEntry;
use serde_json::Value;

use super::{ReflectorEvent, StaticGroupResource};

/// The watched objects from which a materialized view is computed. Each revision is decoded once and cached
/// until no events arrive for a while. A malformed object is logged once and skipped.
#[derive(Debug)]
pub(crate) struct WatchedObjects(Vec<(StaticGroupResource, BTreeMap<Bytes, LazilyDecodedObject>)>);

#[derive(Debug)]
struct LazilyDecodedObject {
    /// The encoded object, shared with the watch cache.
    encoded: VersionedObject,
    value: OnceLock<Option<Value>>,
    /// The result of [`WatchedObjects::compile_each`], which outlasts `value`.
    compiled: OnceLock<Arc<dyn Any + Send + Sync>>,
    /// Whether the object has already been logged as malformed.
    is_logged: AtomicBool,
}

impl WatchedObjects {
    pub(crate) fn new(kinds: &[StaticGroupResource]) -> Self {
        Self(kinds.iter().map(|kind| (*kind, BTreeMap::new())).collect())
    }

    /// Iterates over a kind's objects as clients see them, sorted by namespace and name. Empty for a kind
    /// that is not watched.
    pub(crate) fn list(&self, group: &str, plural: &str) -> impl Iterator<Item = &Value> {
        self.entries(group, plural).filter_map(|(key, object)| object.value(key))
    }

    /// Parses each object of a kind with `read`. An object that fails to parse is logged once and skipped.
    pub(crate) fn parse_each<'o, T, E: Display>(
        &'o self,
        group: &str,
        plural: &str,
        read: impl Fn(&'o Value) -> Result<T, E>,
    ) -> impl Iterator<Item = T> {
        self.entries(group, plural).filter_map(move |(key, object)| {
            read(object.value(key)?).inspect_err(|error| object.log_malformed(key, error)).ok()
        })
    }

    /// Compiles each object of a kind, once per revision. All calls for a kind must pass the same function.
    pub(crate) fn compile_each<T: Send + Sync + 'static>(
        &self,
        (group, plural): StaticGroupResource,
        compile: impl Fn(&Value) -> T,
    ) -> impl Iterator<Item = Arc<T>> {
        self.entries(group, plural).filter_map(move |(key, object)| {
            if let Some(compiled) = object.compiled.get() {
                return Arc::clone(compiled).downcast::<T>().ok();
            }
            let compiled = Arc::new(compile(object.value(key)?));
            // If another caller was first, it has stored the result of the same function.
            _ = object.compiled.set(compiled.clone());
            Some(compiled)
        })
    }

    /// Adds an object directly, bypassing the watch cache.
    #[cfg(test)]
    pub(crate) fn add(&mut self, kind: (&str, &str), value: Value) {
        self.insert(kind, value.to_string().into(), value);
    }

    /// Adds an object that does not come from the watch cache. `key` determines its position in the list.
    pub(crate) fn insert(&mut self, kind: (&str, &str), key: Bytes, value: Value) {
        let Some((_, objects)) = self.0.iter_mut().find(|(existing, _)| *existing == kind) else { return };
        let encoded = VersionedObject::new(value.to_string().into(), 0);
        objects.insert(
            key,
            LazilyDecodedObject { value: Some(value).into(), ..LazilyDecodedObject::new(encoded) },
        );
    }

    fn entries(&self, group: &str, plural: &str) -> impl Iterator<Item = (&Bytes, &LazilyDecodedObject)> {
        let kind = self.0.iter().find(|(kind, _)| *kind == (group, plural));
        kind.into_iter().flat_map(|(_, objects)| objects)
    }

    /// Returns the number of objects of all kinds.
    pub(super) fn count(&self) -> usize {
        self.0.iter().map(|(_, objects)| objects.len()).sum()
    }

    /// Applies a watch event.
    pub(super) fn apply(&mut self, kind: StaticGroupResource, event: ReflectorEvent) {
        let Some((_, objects)) = self.0.iter_mut().find(|(existing, _)| *existing == kind) else { return };
        match event {
            ReflectorEvent::Replace(entries) => {
                let mut before = std::mem::take(objects);
                *objects = entries
                    .iter()
                    .map(|entry| {
                        let previous = before.remove(&entry.key);
                        (entry.key.clone(), LazilyDecodedObject::reuse_or_new(previous, entry))
                    })
                    .collect();
            }
            ReflectorEvent::Upsert(entry) => {
                objects.insert(entry.key.clone(), LazilyDecodedObject::new(entry.object()));
            }
            ReflectorEvent::Delete(key) => {
                objects.remove(&key);
            }
        }
    }

    /// Drops the decoded objects, which take about ten times the memory of their encoded form.
    pub(super) fn drop_decoded(&mut self) {
        for (_, objects) in &mut self.0 {
            for object in objects.values_mut() {
                object.value.take();
            }
        }
    }
}

impl LazilyDecodedObject {
    fn new(encoded: VersionedObject) -> Self {
        Self { encoded, value: OnceLock::new(), compiled: OnceLock::new(), is_logged: AtomicBool::new(false) }
    }

    /// Keeps `previous` if the object is unchanged, so that a relist does not decode or compile it again.
    fn reuse_or_new(previous: Option<Self>, entry: &CacheEntry) -> Self {
        let encoded = entry.object();
        match previous {
            Some(previous) if previous.encoded == encoded => previous,
            _ => Self::new(encoded),
        }
    }

    /// Returns the decoded object, or `None` if it is malformed.
    fn value(&self, key: &Bytes) -> Option<&Value> {
        let value = self.value.get_or_init(|| {
            nesting::parse(&self.encoded.bytes()).inspect_err(|error| self.log_malformed(key, error)).ok()
        });
        value.as_ref()
    }

    fn log_malformed(&self, key: &Bytes, error: &impl Display) {
        if !self.is_logged.swap(true, Ordering::Relaxed) {
            tracing::error!(?key, %error, "skipping malformed stored object");
        }
    }
}
