//! Serializes mutating RPCs per pod. A runtime may rely on that, and a client that retries after a timeout
//! sends overlapping requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// One mutex per key, kept only while it is held or awaited.
#[derive(Default)]
pub(super) struct KeyedMutex(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl KeyedMutex {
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
