//! Queries that select pods by their labels and namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::LabelQuery;

/// A pod label, in one namespace or in any.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) struct NamespacedLabel<'a> {
    /// The pod's namespace; `None` means any.
    pub namespace: Option<&'a str>,
    pub key: &'a str,
    pub value: &'a str,
}

/// Selects pods by label selector within a set of namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct NamespacedPodSelector {
    /// The explicitly named namespaces, sorted.
    pub namespaces: Vec<Arc<str>>,
    /// The `namespaceSelector`, which adds to the named namespaces; `None` adds none.
    pub namespace_query: Option<LabelQuery>,
    /// The pod label selector; `None` matches no pods.
    pub labels: Option<LabelQuery>,
}

impl NamespacedPodSelector {
    /// Whether a pod in `namespace` with `labels` matches; `namespace_labels` is called only when the
    /// namespace's name alone does not decide the match.
    pub(crate) fn matches<'a>(
        &self,
        namespace: &str,
        labels: Option<&BTreeMap<String, String>>,
        namespace_labels: impl FnOnce() -> Option<&'a BTreeMap<String, String>>,
    ) -> bool {
        if !self.labels.as_ref().is_some_and(|query| query.matches(labels)) {
            return false;
        }
        if self.namespaces.iter().any(|name| **name == *namespace) {
            return true;
        }

        // An empty selector matches every namespace, so the labels need not be looked up.
        let Some(query) = &self.namespace_query else { return false };
        query.is_empty() || query.matches(namespace_labels())
    }
}

/// Selects the pods that match all of several terms.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct PodQuery {
    /// The terms; a pod has to match all of them.
    pub terms: Vec<NamespacedPodSelector>,
    /// Whether terminating pods are excluded.
    pub excludes_terminating: bool,
}

impl PodQuery {
    /// Returns all labels that every matching pod must have. The same workload often runs in many namespaces,
    /// so each label carries the namespace if its term names only one.
    pub(crate) fn required_labels(&self) -> impl Iterator<Item = NamespacedLabel<'_>> {
        self.terms.iter().flat_map(|term| {
            let namespace = match (term.namespaces.as_slice(), &term.namespace_query) {
                ([only], None) => Some(&**only),
                _ => None,
            };
            term.labels
                .iter()
                .flat_map(LabelQuery::required_labels)
                .map(move |(key, value)| NamespacedLabel { namespace, key, value })
        })
    }

    /// Whether the query has a non-empty `namespaceSelector`.
    pub(crate) fn has_namespace_selector(&self) -> bool {
        self.terms.iter().any(|term| term.namespace_query.as_ref().is_some_and(|query| !query.is_empty()))
    }
}
