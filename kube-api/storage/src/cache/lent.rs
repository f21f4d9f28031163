//! Objects that were read from the store. Those who want the same share it, so that many slow readers cost no more than one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use kube_store::{KeyValue, Revision};

use super::driver::Cache;
use super::entry::Entry;

/// What somebody may still hold, by its revision.
#[derive(Debug, Default)]
pub(super) struct Lent(HashMap<Revision, Weak<Entry>>);

impl Lent {
    /// Forgets what nobody holds.
    pub(super) fn sweep(&mut self) {
        self.0.retain(|_, entry| entry.strong_count() > 0);
        self.0.shrink_to(2 * self.0.len());
    }

    fn add(&mut self, entry: &Arc<Entry>) {
        if self.0.len() == self.0.capacity() {
            self.sweep();
            // So that the next sweep is as far off as this one was long.
            self.0.reserve(self.0.len());
        }
        self.0.insert(entry.revision(), Arc::downgrade(entry));
    }
}

impl Cache {
    /// The entry for what was read from the store; none if that is no object.
    pub fn read(&self, KeyValue { key, value, mod_revision, .. }: KeyValue) -> Option<Arc<Entry>> {
        let known = {
            let state = self.0.state.lock();
            let kept = state.get(&key).filter(|kept| kept.revision() == mod_revision).cloned();
            kept.or_else(|| state.lent.0.get(&mod_revision)?.upgrade())
        };
        known.filter(|known| known.key == key && known.object().stored == value).or_else(|| {
            let entry = Arc::new(Entry::new(self.kind(), key, value, mod_revision).ok()?);
            self.0.state.lock().lent.add(&entry);
            Some(entry)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_kinds::kinds::Kinds;

    #[test]
    fn what_nobody_holds_takes_no_room() {
        let kind = Kinds::builtin().find("", "v1", "events").unwrap().clone();
        let entry = |revision| {
            Arc::new(Entry::new(&kind, "/a".into(), r#"{"metadata":{}}"#.into(), revision).unwrap())
        };
        let (mut lent, held) = (Lent::default(), entry(1));
        lent.add(&held);
        (2..1000).for_each(|revision| lent.add(&entry(revision)));
        assert!(lent.0.len() < 10 && lent.0.contains_key(&1));
    }
}
