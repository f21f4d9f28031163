//! What somebody wants to know of every object that there is.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use kube::Resource;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use crate::{Event, Key, Source, decode};

/// A watched map of values derived from a source's objects, keyed by `namespace/name`, or by name if cluster-scoped.
///
/// For callers that recompute something whenever any value changes. An object that can no longer be decoded keeps its
/// last value.
pub struct Known<K, V> {
    events: BoxStream<'static, Event<K>>,
    read: fn(&K) -> Option<V>,
    values: BTreeMap<String, V>,
    /// What the list under way has named so far.
    listed: Option<BTreeSet<String>>,
    /// A list has been complete: before, others may be missing.
    is_complete: bool,
    is_new: bool,
}

impl<K, V: fmt::Debug> fmt::Debug for Known<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Known").field("values", &self.values).finish_non_exhaustive()
    }
}

impl<K: Resource + DeserializeOwned + Send + 'static, V: PartialEq> Known<K, V> {
    /// Creates the map, which is empty until [`Known::changed`] is awaited. Objects for which `read` returns `None` are
    /// omitted.
    pub fn of(source: Source, read: fn(&K) -> Option<V>) -> Self {
        let (events, values) = (source.events(decode::<K>), BTreeMap::new());
        Self { events, read, values, listed: None, is_complete: false, is_new: false }
    }

    /// Waits until the map has synced and changed, or until the timeout. Pending changes are applied as one batch.
    /// Cancel safe.
    pub async fn changed(&mut self, at_latest: Option<Duration>) -> &BTreeMap<String, V> {
        let began = Instant::now();
        loop {
            let due = if self.is_new { Some(began) } else { at_latest.map(|after| began + after) };
            tokio::select! {
                biased;
                Some(event) = self.events.next() => self.is_new |= self.take(event),
                () = sleep_until(due.unwrap_or(began)), if self.is_complete && due.is_some() => break,
            }
        }
        self.is_new = false;
        &self.values
    }

    /// Takes in what happened; says whether that changes anything.
    fn take(&mut self, event: Event<K>) -> bool {
        match event {
            Event::Begun => self.listed = Some(BTreeSet::new()),
            Event::Applied(object) => {
                let (name, value) = (self.name(Key::of(&object)), (self.read)(&object));
                let is_new = self.values.get(&name) != value.as_ref();
                match value {
                    Some(value) => _ = self.values.insert(name, value),
                    None => _ = self.values.remove(&name),
                }
                return is_new;
            }
            Event::Unreadable(object) => _ = self.name(object.key()),
            Event::Deleted(metadata) => {
                return self.values.remove(&Key::from(&*metadata).to_string()).is_some();
            }
            Event::Listed(_) => {
                let (listed, before) = (self.listed.take().unwrap_or_default(), self.values.len());
                self.values.retain(|name, _| listed.contains(name));
                return !std::mem::replace(&mut self.is_complete, true) || self.values.len() != before;
            }
            Event::Passed(_) | Event::Absent => {}
        }
        false
    }

    /// The name of an object that is there.
    fn name(&mut self, key: Key) -> String {
        let name = key.to_string();
        self.listed.iter_mut().for_each(|listed| _ = listed.insert(name.clone()));
        name
    }
}
