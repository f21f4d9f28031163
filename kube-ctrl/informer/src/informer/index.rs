//! Objects by words that a function finds in them.

use super::object::Object;
use super::state::{Name, Place};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Maps an object to the words it is found under.
pub(super) type Words = Box<dyn Fn(&dyn Object) -> Vec<String> + Send + Sync>;

pub(super) struct Index {
    pub(super) name: &'static str,
    words: Words,
    entries: HashMap<String, Found>,
}

/// What is under a word. Under most words there is one object, which needs no tree.
enum Found {
    One(Name, Place),
    Many(BTreeMap<Name, Place>),
}

impl Index {
    pub(super) fn new(name: &'static str, words: Words) -> Self {
        Self { name, words, entries: HashMap::new() }
    }

    pub(super) fn get(&self, word: &str) -> Vec<Arc<dyn Object>> {
        match self.entries.get(word) {
            None => Vec::new(),
            Some(Found::One(_, place)) => vec![place.read().clone()],
            Some(Found::Many(all)) => all.values().map(|place| place.read().clone()).collect(),
        }
    }

    pub(super) fn count(&self, word: &str) -> usize {
        match self.entries.get(word) {
            None => 0,
            Some(Found::One(..)) => 1,
            Some(Found::Many(all)) => all.len(),
        }
    }

    /// Takes note of what an object has become. Most changes leave its words as they were.
    pub(super) fn replace(&mut self, name: &Name, place: &Place, versions: [Option<&dyn Object>; 2]) {
        let [before, after] = versions.map(|object| object.map(&self.words).unwrap_or_default());
        if before != after {
            before.into_iter().for_each(|word| self.remove(name, word));
            after.into_iter().for_each(|word| self.insert(name.clone(), place.clone(), word));
        }
    }

    fn insert(&mut self, name: Name, place: Place, word: String) {
        match self.entries.entry(word) {
            Entry::Vacant(entry) => _ = entry.insert(Found::One(name, place)),
            Entry::Occupied(mut entry) => match entry.get_mut() {
                Found::One(only, its) => {
                    *entry.get_mut() = Found::Many([(only.clone(), its.clone()), (name, place)].into())
                }
                Found::Many(all) => _ = all.insert(name, place),
            },
        }
    }

    fn remove(&mut self, name: &Name, word: String) {
        let Entry::Occupied(mut entry) = self.entries.entry(word) else { return };
        let was_last = match entry.get_mut() {
            Found::One(only, _) => only == name,
            Found::Many(all) => all.remove(name).is_some() && all.is_empty(),
        };
        if was_last {
            entry.remove();
        }
        if self.entries.len() < self.entries.capacity() / 16 {
            self.entries.shrink_to_fit();
        }
    }
}
