//! The pod selectors of the HPAs' targets, indexed to find the HPAs that select the same pods.

use crate::objects::label_index::{Labels, label_keys};
use crate::runner::Key;
use kube_api_values::selector::{LabelSelector, Operator};
use std::collections::{BTreeSet, HashMap};

/// The last known selector of each HPA.
#[derive(Debug, Default)]
pub(super) struct TargetSelectors {
    by_hpa: HashMap<Key, IndexedSelector>,
    /// Each HPA under the least used label that its selector requires, or under its namespace if there is none.
    by_label: HashMap<String, BTreeSet<Key>>,
}

#[derive(Debug)]
struct IndexedSelector {
    selector: LabelSelector,
    /// The HPA's key in `by_label`.
    label: String,
}

impl TargetSelectors {
    /// Records an HPA's selector, replacing its previous one.
    pub(super) fn insert(&mut self, hpa: &Key, selector: LabelSelector) {
        self.remove(hpa);

        // A matching pod has every required label, so any one of them finds the HPA. The rarest one
        // yields the fewest other candidates.
        let required = required_labels(&selector);
        let rarest = label_keys(&hpa.namespace, Some(&required))
            .min_by_key(|label| self.by_label.get(label).map_or(0, BTreeSet::len));
        let label = rarest.unwrap_or_else(|| hpa.namespace.clone());

        self.by_label.entry(label.clone()).or_default().insert(hpa.clone());
        self.by_hpa.insert(hpa.clone(), IndexedSelector { selector, label });
    }

    pub(super) fn remove(&mut self, hpa: &Key) {
        let Some(IndexedSelector { label, .. }) = self.by_hpa.remove(hpa) else { return };
        let Some(hpas) = self.by_label.get_mut(&label) else { return };

        hpas.remove(hpa);
        if hpas.is_empty() {
            self.by_label.remove(&label);
        }
    }

    /// Returns the HPAs that select a pod with these labels.
    pub(super) fn selecting(&self, namespace: &str, labels: Option<&Labels>) -> Vec<&Key> {
        let keys = label_keys(namespace, labels).chain([namespace.to_owned()]);
        let candidates = keys.filter_map(|key| self.by_label.get(&key)).flatten();
        candidates
            .filter(|hpa| self.by_hpa.get(*hpa).is_some_and(|indexed| selects(&indexed.selector, labels)))
            .collect()
    }
}

/// Whether a selector matches an object's labels.
pub(super) fn selects(selector: &LabelSelector, labels: Option<&Labels>) -> bool {
    selector.matches(|key| labels?.get(key).map(String::as_str))
}

/// Returns the labels that every object that matches `selector` has.
pub(super) fn required_labels(selector: &LabelSelector) -> Labels {
    let exact =
        selector.requirements.iter().filter(|term| term.operator == Operator::In && term.values.len() == 1);
    exact.filter_map(|term| Some((term.key.clone(), term.values.first()?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hpa_overlap_follows_changed_and_removed_selectors() {
        let mut selectors = TargetSelectors::default();
        let changes = [
            ("ns", "a", "app=db"),
            ("ns", "b", "app=web,tier=x"),
            ("ns", "c", "app"),
            ("other", "d", "app=web"),
            ("ns", "a", "app=web"),
        ];
        for (namespace, name, selector) in changes {
            selectors.insert(&Key::new(namespace, name), LabelSelector::parse(selector).unwrap());
        }
        let labels = Labels::from([("app".to_owned(), "web".to_owned())]);
        assert_eq!(selectors.selecting("ns", Some(&labels)), [&Key::new("ns", "a"), &Key::new("ns", "c")]);
        for (namespace, name, _) in changes {
            selectors.remove(&Key::new(namespace, name));
        }
        assert!(selectors.by_label.is_empty());
    }
}
