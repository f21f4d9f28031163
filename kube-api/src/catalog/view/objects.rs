//! The objects that a view is compiled from.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kube_api_schema::dated::Dated;
use kube_api_schema::nesting;
use kube_api_storage::cache::Entry;
use serde_json::Value;

use super::{KindName, Step};

/// Objects of some kinds, decoded once for each of their versions until nothing changes for a while. One that cannot be read is named once and skipped.
#[derive(Debug)]
pub(crate) struct Objects(Vec<(KindName, BTreeMap<Bytes, Object>)>);

#[derive(Debug)]
struct Object {
    /// What it is decoded from, which the watch cache shares.
    text: Dated,
    value: OnceLock<Option<Value>>,
    /// Whether somebody has said that it makes no sense.
    is_named: AtomicBool,
}

impl Objects {
    pub(crate) fn new(kinds: &[KindName]) -> Self {
        Self(kinds.iter().map(|kind| (*kind, BTreeMap::new())).collect())
    }

    /// The objects of a kind as clients read them, in the order of their namespaces and names. There are none of a kind that the view
    /// was not made for.
    pub(crate) fn of(&self, group: &str, plural: &str) -> impl Iterator<Item = &Value> {
        self.all(group, plural).filter_map(|(key, object)| object.value(key))
    }

    /// What `read` makes of the objects of a kind. One that it cannot make sense of is named once, and skipped.
    pub(crate) fn read<'o, T, E: Display>(
        &'o self,
        group: &str,
        plural: &str,
        read: impl Fn(&'o Value) -> Result<T, E>,
    ) -> impl Iterator<Item = T> {
        self.all(group, plural).filter_map(move |(key, object)| {
            read(object.value(key)?).inspect_err(|error| object.name(key, error)).ok()
        })
    }

    /// Adds an object that no cache has.
    #[cfg(test)]
    pub(crate) fn add(&mut self, kind: (&str, &str), value: Value) {
        let objects = self.0.iter_mut().find(|(known, _)| *known == kind).map(|(_, objects)| objects);
        let bytes = Bytes::from(value.to_string());
        let object = Object { value: Some(value).into(), ..Object::new(Dated::new(bytes.clone(), 0)) };
        objects.expect("the kind is among those").insert(bytes, object);
    }

    fn all(&self, group: &str, plural: &str) -> impl Iterator<Item = (&Bytes, &Object)> {
        let kind = self.0.iter().find(|(kind, _)| *kind == (group, plural));
        kind.into_iter().flat_map(|(_, objects)| objects)
    }

    /// Takes over what happened.
    pub(super) fn take(&mut self, kind: KindName, step: Step) {
        let Some((_, objects)) = self.0.iter_mut().find(|(known, _)| *known == kind) else { return };
        match step {
            Step::All(entries) => {
                let mut before = std::mem::take(objects);
                let same = |entry: &Arc<Entry>| {
                    let known = before.remove(&entry.key).filter(|known| known.text == entry.object());
                    (entry.key.clone(), known.unwrap_or_else(|| Object::new(entry.object())))
                };
                *objects = entries.iter().map(same).collect();
            }
            Step::Put(entry) => {
                objects.insert(entry.key.clone(), Object::new(entry.object()));
            }
            Step::Gone(key) => {
                objects.remove(&key);
            }
        }
    }

    /// Gives up what is decoded, which takes ten times the room of its text.
    pub(super) fn shrink(&mut self) {
        self.0
            .iter_mut()
            .flat_map(|(_, objects)| objects.values_mut())
            .for_each(|object| _ = object.value.take());
    }
}

impl Object {
    fn new(text: Dated) -> Self {
        Self { text, value: OnceLock::new(), is_named: AtomicBool::new(false) }
    }

    fn value(&self, key: &Bytes) -> Option<&Value> {
        let read = || nesting::parse(&self.text.bytes()).inspect_err(|error| self.name(key, error)).ok();
        self.value.get_or_init(read).as_ref()
    }

    fn name(&self, key: &Bytes, error: &impl Display) {
        if !self.is_named.swap(true, Ordering::Relaxed) {
            tracing::error!(?key, %error, "skipping malformed stored object");
        }
    }
}
