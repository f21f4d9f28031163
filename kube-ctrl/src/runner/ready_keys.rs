//! The keys of a work queue that wait for a worker, shared fairly between namespaces.

use super::Key;
use std::collections::{HashMap, VecDeque};

/// Ready keys. Namespaces take turns, and the keys of one namespace keep their order.
#[derive(Debug, Default)]
pub(super) struct ReadyKeys {
    /// The namespaces that have ready or running keys.
    namespaces: HashMap<String, NamespaceKeys>,
    /// The namespaces that have ready keys, in the order of their turns.
    turns: VecDeque<String>,
    running: usize,
    /// The number of running keys from which only a namespace without a running key gets a turn.
    pub(super) regular_workers: Option<usize>,
}

#[derive(Debug, Default)]
struct NamespaceKeys {
    ready: VecDeque<Key>,
    running: usize,
}

impl ReadyKeys {
    pub(super) fn push(&mut self, key: Key) {
        let keys = self.namespaces.entry(key.namespace.clone()).or_default();
        if keys.ready.is_empty() {
            self.turns.push_back(key.namespace.clone());
        }
        keys.ready.push_back(key);
    }

    pub(super) fn can_pop(&self) -> bool {
        self.next_turn().is_some()
    }

    /// Removes the next key, which counts as running until [`Self::finish`].
    pub(super) fn pop(&mut self) -> Option<Key> {
        let namespace = self.turns.remove(self.next_turn()?)?;
        let keys = self.namespaces.get_mut(&namespace)?;
        let key = keys.ready.pop_front()?;
        keys.running += 1;
        self.running += 1;

        if !keys.ready.is_empty() {
            self.turns.push_back(namespace);
        }
        Some(key)
    }

    pub(super) fn finish(&mut self, key: &Key) {
        let Some(keys) = self.namespaces.get_mut(&key.namespace) else { return };
        keys.running -= 1;
        self.running -= 1;

        if keys.running == 0 && keys.ready.is_empty() {
            self.namespaces.remove(&key.namespace);
        }
    }

    /// Returns the position in `turns` of the first namespace that may start a key.
    fn next_turn(&self) -> Option<usize> {
        let has_free_worker = self.regular_workers.is_none_or(|workers| self.running < workers);
        self.turns.iter().position(|namespace| {
            has_free_worker || self.namespaces.get(namespace).is_some_and(|keys| keys.running == 0)
        })
    }
}
