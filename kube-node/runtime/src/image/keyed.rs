//! What pulls and imports share while any of them needs it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Values by key, each for as long as somebody holds it.
#[derive(Debug)]
pub(super) struct Keyed<T>(Mutex<BTreeMap<String, Weak<T>>>);

impl<T> Default for Keyed<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Keyed<T> {
    /// The value that others hold under this key, or a new one.
    pub(super) fn hold(&self, key: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut held = self.0.lock();
        held.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            held.retain(|_, value| value.strong_count() > 0);
            let value = Arc::new(make());
            held.insert(key.to_owned(), Arc::downgrade(&value));
            value
        })
    }

    /// Acts if nobody holds this key, and keeps everybody from taking it meanwhile.
    pub(super) fn unless_held<R>(&self, key: &str, act: impl FnOnce() -> R) -> Option<R> {
        let held = self.0.lock();
        held.get(key).is_none_or(|value| value.strong_count() == 0).then(act)
    }
}
