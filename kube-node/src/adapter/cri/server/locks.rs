//! One change at a time for each pod. A runtime may rely on that, and a client that retries after a timeout does not keep to it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// A mutex for each key that somebody holds or waits for.
#[derive(Default)]
pub(super) struct Locks(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl Locks {
    pub(super) async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        self.mutex(key).lock_owned().await
    }

    fn mutex(&self, key: &str) -> Arc<Mutex<()>> {
        let mut all = self.0.lock();
        all.retain(|_, mutex| mutex.strong_count() > 0);
        let mutex = all.get(key).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(key.to_owned(), Arc::downgrade(&mutex));
        mutex
    }
}
