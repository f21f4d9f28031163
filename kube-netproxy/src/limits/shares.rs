//! Decides which objects fit into the share of their namespace.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Sizes are capped, so that their sum cannot overflow.
const MAX_SIZE: usize = u32::MAX as usize;

/// Admits the smallest objects of each namespace, as many as fit.
///
/// Admitting the oldest instead would let one that grows close all later ones. The result does not depend on the order
/// of changes, so it is the same after a restart.
#[derive(Debug, Clone)]
pub(crate) struct NamespaceShares {
    limit: usize,
    /// The size of each object, by `namespace/name`.
    sizes: HashMap<Arc<str>, usize>,
    namespaces: HashMap<String, Share>,
    refused: BTreeSet<Arc<str>>,
}

/// The objects of one namespace by size and name. All admitted ones sort before all refused ones.
#[derive(Debug, Clone, Default)]
struct Share {
    used: u64,
    admitted: BTreeSet<SizedObject>,
    refused: BTreeSet<SizedObject>,
}

/// The order of the fields is the order of admission.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SizedObject {
    size: usize,
    name: Arc<str>,
}

impl NamespaceShares {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, sizes: HashMap::new(), namespaces: HashMap::new(), refused: BTreeSet::new() }
    }

    pub(crate) fn limit(&self) -> usize {
        self.limit
    }

    /// Sets the size of the object `namespace/name`, which is 0 once it is gone. Returns the other objects that are
    /// admitted or refused as a result.
    pub(crate) fn set(&mut self, name: &str, size: usize) -> Vec<Arc<str>> {
        let size = size.min(MAX_SIZE);
        if self.sizes.get(name).copied().unwrap_or_default() == size {
            return Vec::new();
        }

        let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
        let share = self.namespaces.entry(namespace.to_owned()).or_default();
        let name = Arc::<str>::from(name);
        if let Some(previous) = self.sizes.remove(&name) {
            share.remove(&SizedObject { size: previous, name: name.clone() });
            self.refused.remove(&name);
        }
        if size > 0 {
            self.sizes.insert(name.clone(), size);
            let entry = SizedObject { size, name: name.clone() };
            if share.refused.first().is_some_and(|first| *first < entry) {
                share.refused.insert(entry);
                self.refused.insert(name.clone());
            } else {
                share.admit(entry);
            }
        }

        let mut moved = share.rebalance(self.limit as u64);
        if share.admitted.is_empty() && share.refused.is_empty() {
            self.namespaces.remove(namespace);
        }

        // Each moved object has crossed the boundary, in one direction or the other.
        for other in &moved {
            if !self.refused.remove(other) {
                self.refused.insert(other.clone());
            }
        }
        moved.retain(|other| *other != name);
        moved
    }

    pub(crate) fn is_refused(&self, name: &str) -> bool {
        self.refused.contains(name)
    }

    /// Returns the name and size of each refused object, largest first within its namespace.
    pub(crate) fn refused(&self) -> impl Iterator<Item = (&str, usize)> {
        // Usually nothing is refused, and the namespaces need not be visited.
        let visited = if self.refused.is_empty() { 0 } else { self.namespaces.len() };
        let shares = self.namespaces.values().take(visited);
        shares.flat_map(|share| share.refused.iter().rev()).map(|object| (&*object.name, object.size))
    }
}

impl Share {
    fn admit(&mut self, entry: SizedObject) {
        self.used += entry.size as u64;
        self.admitted.insert(entry);
    }

    fn remove(&mut self, entry: &SizedObject) {
        if self.admitted.remove(entry) {
            self.used -= entry.size as u64;
        }
        self.refused.remove(entry);
    }

    /// Moves the boundary between admitted and refused objects, and returns those that it has passed.
    fn rebalance(&mut self, limit: u64) -> Vec<Arc<str>> {
        let mut moved = Vec::new();
        while self.used > limit
            && let Some(largest) = self.admitted.pop_last()
        {
            self.used -= largest.size as u64;
            moved.push(largest.name.clone());
            self.refused.insert(largest);
        }
        while self.refused.first().is_some_and(|smallest| self.used + smallest.size as u64 <= limit)
            && let Some(entry) = self.refused.pop_first()
        {
            moved.push(entry.name.clone());
            self.admit(entry);
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn namespace_share_admits_smallest_objects_after_any_changes(
            changes in proptest::collection::vec((0..2, 0..6, 0..14_usize), 0..40),
        ) {
            let mut shares = NamespaceShares::new(12);
            let mut sizes = HashMap::new();
            for (namespace, object, size) in changes {
                let name = format!("{namespace}/{object}");
                let before = shares.refused.clone();
                let moved = BTreeSet::from_iter(shares.set(&name, size));
                sizes.insert(name.clone(), size);

                let mut flipped = &before ^ &shares.refused;
                flipped.remove(name.as_str());
                prop_assert_eq!(moved, flipped);
                for (name, size) in &sizes {
                    let smaller = sizes.iter().filter(|(other, its)| other[..1] == name[..1] && (*its, *other) <= (size, name));
                    prop_assert_eq!(shares.is_refused(name), smaller.map(|(_, size)| size).sum::<usize>() > 12);
                }
            }
        }
    }
}
