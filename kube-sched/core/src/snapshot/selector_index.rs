//! An index of selectors, to find those that may match a pod without evaluating all.

use std::sync::Arc;

use super::label_index::label_hash;
use super::map::CowMap;
use crate::pod::PodInfo;
use crate::terms::NamespacedLabel;

/// Values that stand for selectors, each under the hash of one label that its selector requires.
#[derive(Debug, Clone)]
pub(super) struct SelectorIndex<T> {
    by_label: CowMap<u64, Arc<Vec<T>>>,
    /// The values whose selector requires no specific label.
    unindexed: Arc<Vec<T>>,
}

impl<T> Default for SelectorIndex<T> {
    fn default() -> Self {
        Self { by_label: CowMap::default(), unindexed: Arc::default() }
    }
}

impl<T: Clone + PartialEq> SelectorIndex<T> {
    /// Adds a value under the least used of the `required` labels. The first label would not do: the selectors
    /// of many workloads begin with the same one, such as `app.kubernetes.io/component=server`.
    pub(super) fn insert<'a>(&mut self, required: impl Iterator<Item = NamespacedLabel<'a>>, value: T) {
        let label = required.map(label_hash).min_by_key(|label| self.values(*label).len());
        self.change(label, |values| values.push(value));
    }

    /// Removes one occurrence of a value, given the labels that it was inserted with.
    pub(super) fn remove<'a>(&mut self, required: impl Iterator<Item = NamespacedLabel<'a>>, value: &T) {
        let label = required.map(label_hash).find(|label| self.values(*label).contains(value));
        self.change(label, |values| {
            if let Some(at) = values.iter().position(|other| other == value) {
                values.remove(at);
            }
        });
    }

    /// Returns the values whose selectors may match a pod, each once.
    pub(super) fn candidates<'a>(&'a self, pod: &PodInfo) -> impl Iterator<Item = &'a T> + use<'a, T> {
        let mut labels = Vec::new();
        for (key, value) in pod.labels().into_iter().flatten() {
            // A selector requires its label either in one namespace or in any.
            for namespace in [Some(pod.namespace()), None] {
                let label = label_hash(NamespacedLabel { namespace, key, value });
                if !self.values(label).is_empty() {
                    labels.push(label);
                }
            }
        }

        labels.sort_unstable();
        labels.dedup();
        labels.into_iter().flat_map(|label| self.values(label)).chain(self.unindexed.iter())
    }

    fn values(&self, label: u64) -> &[T] {
        self.by_label.get(&label).map_or(&[][..], |values| values)
    }

    fn change(&mut self, label: Option<u64>, change: impl FnOnce(&mut Vec<T>)) {
        let Some(label) = label else { return change(Arc::make_mut(&mut self.unindexed)) };
        let mut values = self.by_label.remove(&label).unwrap_or_default();
        change(Arc::make_mut(&mut values));
        if !values.is_empty() {
            self.by_label.insert(label, values);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_with_common_first_label_are_indexed_apart() {
        let label = |key: &'static str, value: &'static str| NamespacedLabel { namespace: None, key, value };
        let labels = |instance: &'static str| [label("component", "server"), label("instance", instance)];
        let mut index = SelectorIndex::default();
        for name in ["a", "b", "c"] {
            index.insert(labels(name).into_iter(), name);
        }
        let [common, own] = labels("c").map(label_hash);
        assert_eq!([index.values(common), index.values(own)], [["a"], ["c"]]);
        index.remove(labels("c").into_iter(), &"c");
        assert!(index.values(own).is_empty());
    }
}
