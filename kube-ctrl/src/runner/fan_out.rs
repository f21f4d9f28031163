//! Moves changes that each enqueue thousands of keys off the informer's task, which all namespaces share.

use super::{Cached, Change, Key};
use parking_lot::Mutex;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The number of keys for one change beyond which further changes in its namespace are deferred.
const MAX_FAN_OUT: usize = 1000;
/// The pause after each deferred change with such a fan-out.
const PAUSE: Duration = Duration::from_millis(10);
/// The time without a deferred change after which changes are handled at once again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Enqueues the keys of a change, and returns their number.
type EnqueueFn<K> = Box<dyn Fn(&Change<K>) -> usize + Send + Sync>;

/// The handler of one watch. With thousands of PDBs or Services that select the same pods, handling every pod at once
/// would leave the pod cache minutes behind.
pub(super) struct FanOutLimiter<K> {
    enqueue: EnqueueFn<K>,
    deferred: Mutex<Deferred<K>>,
    wake: Notify,
}

struct Deferred<K> {
    namespaces: HashSet<String>,
    changes: HashMap<Key, DeferredChange<K>>,
    /// The keys of `changes`, oldest first.
    order: VecDeque<Key>,
}

/// The change of one object from the last version that was handled to the latest.
struct DeferredChange<K> {
    change: Change<K>,
    skips_versions: bool,
}

impl<K: Cached> FanOutLimiter<K> {
    pub(super) fn new(enqueue: EnqueueFn<K>) -> Self {
        let deferred =
            Deferred { namespaces: HashSet::new(), changes: HashMap::new(), order: VecDeque::new() };
        Self { enqueue, deferred: Mutex::new(deferred), wake: Notify::new() }
    }

    pub(super) fn handle(&self, change: &Change<K>) {
        let Some(object) = change.latest() else { return };
        let Some(namespace) = &object.meta().namespace else {
            (self.enqueue)(change);
            return;
        };

        let mut deferred = self.deferred.lock();
        if deferred.namespaces.contains(namespace) {
            deferred.merge(Key::from(object.meta()), change);
            self.wake.notify_one();
            return;
        }
        drop(deferred);

        if (self.enqueue)(change) > MAX_FAN_OUT {
            self.deferred.lock().namespaces.insert(namespace.clone());
            self.wake.notify_one();
        }
    }

    /// Handles the deferred changes. Never returns.
    pub(super) async fn run(&self) {
        loop {
            self.wake.notified().await;
            while let Some(DeferredChange { change, skips_versions }) = self.next_deferred().await {
                let mut keys = (self.enqueue)(&change);
                // A reconcile may have seen a skipped version, even if the first and the last look the same.
                if skips_versions && change.old.is_some() && change.new.is_some() {
                    keys += (self.enqueue)(&Change { old: None, new: change.new });
                }

                if keys > MAX_FAN_OUT {
                    sleep(PAUSE).await;
                } else {
                    tokio::task::coop::consume_budget().await;
                }
            }
        }
    }

    /// Waits for a deferred change, or stops deferring if none comes.
    async fn next_deferred(&self) -> Option<DeferredChange<K>> {
        let mut is_idle = false;
        loop {
            {
                let mut deferred = self.deferred.lock();
                if let Some(key) = deferred.order.pop_front() {
                    return deferred.changes.remove(&key);
                }
                if is_idle {
                    deferred.namespaces.clear();
                    return None;
                }
            }
            is_idle = timeout(IDLE_TIMEOUT, self.wake.notified()).await.is_err();
        }
    }
}

impl<K> Deferred<K> {
    fn merge(&mut self, key: Key, change: &Change<K>) {
        match self.changes.entry(key) {
            Entry::Vacant(entry) => {
                self.order.push_back(entry.key().clone());
                let change = Change { old: change.old.clone(), new: change.new.clone() };
                entry.insert(DeferredChange { change, skips_versions: false });
            }
            Entry::Occupied(entry) => {
                let DeferredChange { change: pending, skips_versions } = entry.into_mut();
                *skips_versions = true;
                pending.new.clone_from(&change.new);
                // A reconcile may have seen an object that came and went meanwhile.
                if pending.latest().is_none() {
                    pending.old.clone_from(&change.old);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Secret;
    use std::sync::Arc;

    fn update(namespace: &str, version: u32) -> Change<Secret> {
        let object = |version: u32| {
            let mut secret = Secret::default();
            secret.metadata.namespace = Some(namespace.into());
            secret.metadata.name = Some(format!("{namespace}-object"));
            secret.metadata.resource_version = Some(version.to_string());
            Some(Arc::new(secret))
        };
        Change { old: object(version - 1), new: object(version) }
    }

    #[tokio::test(start_paused = true)]
    async fn large_fan_out_defers_and_merges_changes_of_its_namespace_only() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = seen.clone();
        let limiter = FanOutLimiter::new(Box::new(move |change: &Change<Secret>| {
            let version =
                |it: &Option<Arc<Secret>>| it.as_ref().and_then(|it| it.metadata.resource_version.clone());
            let namespace = change.latest().unwrap().metadata.namespace.clone().unwrap();
            let versions = [version(&change.old).unwrap_or_default(), version(&change.new).unwrap()];
            log.lock().push(format!("{namespace} {}", versions.join("-")));
            if namespace == "wide" { 5000 } else { 1 }
        }));

        for version in 1..=3 {
            limiter.handle(&update("wide", version));
            limiter.handle(&update("calm", version));
        }
        assert_eq!(std::mem::take(&mut *seen.lock()), ["wide 0-1", "calm 0-1", "calm 1-2", "calm 2-3"]);

        timeout(Duration::from_secs(60), limiter.run()).await.unwrap_err();
        limiter.handle(&update("wide", 4));
        assert_eq!(*seen.lock(), ["wide 1-3", "wide -3", "wide 3-4"]);
    }
}
