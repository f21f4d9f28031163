//! The type-erased state that all clones of an informer share.

use kube_shared_telemetry::prometheus::Histogram;
use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

use super::object::{CachedObject, ErasedChange};
use super::state::CacheState;
use crate::UndecodableObject;
use crate::panics::catch_in_callback;

/// Upstream's buckets for the time that the handlers take, in seconds.
const HANDLER_BUCKETS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

type ChangeHandler = Box<dyn Fn(&ErasedChange) + Send + Sync>;
type UndecodableObjectHandler = Box<dyn Fn(&UndecodableObject, bool) + Send + Sync>;

pub(super) struct SharedInformerCache {
    pub(super) state: RwLock<CacheState>,
    pub(super) handlers: RwLock<Vec<ChangeHandler>>,
    pub(super) unreadable_handlers: RwLock<Vec<UndecodableObjectHandler>>,
    pub(super) progress: watch::Sender<CacheSyncStatus>,
    pub(super) handler_latency: Histogram,
}

/// The sync status of the initial list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CacheSyncStatus {
    Waiting,
    /// The API server does not serve the kind.
    Absent,
    Synced,
}

impl SharedInformerCache {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::default(),
            handlers: RwLock::default(),
            unreadable_handlers: RwLock::default(),
            progress: watch::channel(CacheSyncStatus::Waiting).0,
            handler_latency: Histogram::new(HANDLER_BUCKETS),
        })
    }

    pub(super) fn list(&self) -> Vec<Arc<dyn CachedObject>> {
        self.state.read().all().collect()
    }

    pub(super) fn in_namespace(&self, namespace: &str) -> Vec<Arc<dyn CachedObject>> {
        self.state.read().in_namespace(namespace).collect()
    }

    pub(super) fn is_synced(&self) -> bool {
        *self.progress.borrow() == CacheSyncStatus::Synced
    }

    pub(super) async fn wait_until(&self, predicate: fn(&CacheSyncStatus) -> bool) {
        // Waiting on the channel cannot fail, since `self` owns the sender.
        let _ = self.progress.subscribe().wait_for(predicate).await;
    }

    pub(super) fn resync(&self) {
        let changes: Vec<_> = self
            .list()
            .into_iter()
            .map(|object| ErasedChange { old: Some(object.clone()), new: Some(object) })
            .collect();
        self.publish(&changes);
    }

    pub(super) fn publish(&self, changes: &[ErasedChange]) {
        if changes.is_empty() {
            return;
        }
        let handlers = self.handlers.read();
        let started = Instant::now();
        for change in changes {
            for handler in handlers.iter() {
                catch_in_callback(|| handler(change));
            }
        }
        self.handler_latency.observe_duration(started.elapsed());
    }

    pub(super) fn publish_unreadable(&self, objects: &[Arc<UndecodableObject>], deleted: bool) {
        let handlers = self.unreadable_handlers.read();
        for object in objects {
            for handler in handlers.iter() {
                catch_in_callback(|| handler(object, deleted));
            }
        }
    }
}
