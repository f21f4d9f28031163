//! What the clones of an informer share, without the type of its objects.

use parking_lot::RwLock;
use std::sync::Arc;
use tokio::sync::watch;

use super::object::{Change, Object};
use super::state::State;
use crate::Unreadable;

type Handler = Box<dyn Fn(&Change) + Send + Sync>;
type OddHandler = Box<dyn Fn(&Unreadable, bool) + Send + Sync>;

pub(super) struct Cache {
    pub(super) state: RwLock<State>,
    pub(super) handlers: RwLock<Vec<Handler>>,
    pub(super) odd_handlers: RwLock<Vec<OddHandler>>,
    pub(super) progress: watch::Sender<Progress>,
}

/// How far the first list is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Waiting,
    /// The server does not have the kind.
    Absent,
    Synced,
}

impl Cache {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            state: RwLock::default(),
            handlers: RwLock::default(),
            odd_handlers: RwLock::default(),
            progress: watch::channel(Progress::Waiting).0,
        })
    }

    pub(super) fn list(&self) -> Vec<Arc<dyn Object>> {
        self.state.read().all().collect()
    }

    pub(super) fn within(&self, namespace: &str) -> Vec<Arc<dyn Object>> {
        self.state.read().within(namespace).collect()
    }

    pub(super) fn is_synced(&self) -> bool {
        *self.progress.borrow() == Progress::Synced
    }

    pub(super) async fn until(&self, holds: fn(&Progress) -> bool) {
        // The sender is ours, so this can't fail.
        let _ = self.progress.subscribe().wait_for(holds).await;
    }

    pub(super) fn resync(&self) {
        let same = |object: Arc<dyn Object>| Change { old: Some(object.clone()), new: Some(object) };
        self.publish(&Vec::from_iter(self.list().into_iter().map(same)));
    }

    pub(super) fn publish(&self, changes: &[Change]) {
        let handlers = self.handlers.read();
        changes.iter().for_each(|change| handlers.iter().for_each(|handler| handler(change)));
    }

    pub(super) fn publish_odd(&self, objects: &[Arc<Unreadable>], are_gone: bool) {
        let handlers = self.odd_handlers.read();
        objects.iter().for_each(|object| handlers.iter().for_each(|handler| handler(object, are_gone)));
    }
}
