//! A map of weak references, for state shared between concurrent pulls and imports.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// A map whose values live only as long as a caller holds an `Arc` to them.
#[derive(Debug)]
pub(super) struct WeakValueMap<T>(Mutex<BTreeMap<String, Weak<T>>>);

impl<T> Default for WeakValueMap<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> WeakValueMap<T> {
    /// Returns the live value for `key`, or inserts a new one.
    pub(super) fn get_or_insert_with(&self, key: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut entries = self.0.lock();
        if let Some(value) = entries.get(key).and_then(Weak::upgrade) {
            return value;
        }

        // Dropping a value does not remove its entry, so each insertion clears out the dead ones.
        entries.retain(|_, value| value.strong_count() > 0);
        let value = Arc::new(make());
        entries.insert(key.to_owned(), Arc::downgrade(&value));
        value
    }

    /// Runs `action` if `key` has no live value, keeping the map locked so that none is created meanwhile.
    pub(super) fn run_if_unused<R>(&self, key: &str, action: impl FnOnce() -> R) -> Option<R> {
        let entries = self.0.lock();
        if entries.get(key).is_some_and(|value| value.strong_count() > 0) {
            return None;
        }
        Some(action())
    }
}
