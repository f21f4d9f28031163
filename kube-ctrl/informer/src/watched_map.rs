//! A map that a watch keeps up to date, with one value derived from each object.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use kube::Resource;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use crate::{Event, Key, Pacer, Source, decode};

/// A watched map of values derived from a source's objects, keyed by `namespace/name`, or by name if cluster-scoped.
///
/// Intended for callers that recompute something whenever any value changes. An object that can no longer be
/// decoded keeps its last value.
pub struct WatchedMap<K, V> {
    events: BoxStream<'static, Event<K>>,
    read: fn(&K) -> Option<V>,
    values: BTreeMap<String, V>,
    /// The keys seen so far in the list in progress.
    listed: Option<BTreeSet<String>>,
    /// Whether the initial list has completed. Until then, objects may be missing.
    is_synced: bool,
    has_changed: bool,
    pacer: Pacer,
    /// The time at which the caller was last given the values, unless it has asked again since.
    returned_at: Option<Instant>,
    /// The time before which no change is reported.
    paused_until: Instant,
}

impl<K, V: fmt::Debug> fmt::Debug for WatchedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchedMap").field("values", &self.values).finish_non_exhaustive()
    }
}

impl<K: Resource + DeserializeOwned + Send + 'static, V: PartialEq> WatchedMap<K, V> {
    /// Creates the map, which is empty until [`WatchedMap::changed`] is awaited. Objects for which `read` returns `None` are
    /// omitted.
    pub fn of(source: Source, read: fn(&K) -> Option<V>) -> Self {
        Self {
            events: source.events(decode::<K>),
            read,
            values: BTreeMap::new(),
            listed: None,
            is_synced: false,
            has_changed: false,
            pacer: Pacer::new(Duration::ZERO),
            returned_at: None,
            paused_until: Instant::now(),
        }
    }

    /// Delays changes by up to `max_pause` while the caller spends much of its time processing the values.
    #[must_use]
    pub fn paced(self, max_pause: Duration) -> Self {
        Self { pacer: Pacer::new(max_pause), ..self }
    }

    /// Waits until the map has synced and changed, or until the timeout. Pending changes are applied as one batch.
    /// Cancel safe.
    pub async fn changed(&mut self, timeout: Option<Duration>) -> &BTreeMap<String, V> {
        let began = Instant::now();
        if let Some(returned_at) = self.returned_at.take() {
            self.paused_until = began + self.pacer.pause_after(began - returned_at);
        }

        let deadline = timeout.map(|timeout| began + timeout);
        loop {
            let mut due = deadline;
            if self.has_changed {
                let report_at = self.paused_until.max(began);
                due = Some(deadline.map_or(report_at, |deadline| deadline.min(report_at)));
            }

            // Events come first, so that those which are ready join the batch.
            tokio::select! {
                biased;
                Some(event) = self.events.next() => self.has_changed |= self.apply(event),
                () = sleep_until(due.unwrap_or(began)), if self.is_synced && due.is_some() => break,
            }
        }
        self.has_changed = false;
        self.returned_at = Some(Instant::now());
        &self.values
    }

    /// Applies an event and returns whether the map has changed.
    fn apply(&mut self, event: Event<K>) -> bool {
        match event {
            Event::Begun => {
                self.listed = Some(BTreeSet::new());
                false
            }
            Event::Applied(object) => {
                let name = self.mark_seen(&Key::of(&object));
                let value = (self.read)(&object);
                let has_changed = self.values.get(&name) != value.as_ref();
                match value {
                    Some(value) => self.values.insert(name, value),
                    None => self.values.remove(&name),
                };
                has_changed
            }
            Event::Unreadable(object) => {
                self.mark_seen(&object.key());
                false
            }
            Event::Deleted(metadata) => self.values.remove(&Key::from(&*metadata).to_string()).is_some(),
            Event::Listed(_) => self.finish_list(),
            Event::Bookmark(_) | Event::Absent => false,
        }
    }

    /// Removes the objects that the list has omitted, and returns whether the map has changed.
    fn finish_list(&mut self) -> bool {
        let listed = self.listed.take().unwrap_or_default();
        let before = self.values.len();
        self.values.retain(|name, _| listed.contains(name));

        // The first list is reported even if it is empty.
        let is_first = !self.is_synced;
        self.is_synced = true;
        is_first || self.values.len() != before
    }

    /// Marks an object as seen in the list in progress, and returns its map key.
    fn mark_seen(&mut self, key: &Key) -> String {
        let name = key.to_string();
        if let Some(listed) = &mut self.listed {
            listed.insert(name.clone());
        }
        name
    }
}
