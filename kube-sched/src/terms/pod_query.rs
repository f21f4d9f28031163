//! A set of pods, described by their labels and namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::LabelQuery;

/// A namespace, or any; a key; a value.
pub(crate) type Label<'a> = (Option<&'a str>, &'a str, &'a str);

/// Pods with certain labels in certain namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PodTerm {
    /// Namespaces by name, sorted.
    pub namespaces: Vec<Arc<str>>,
    /// Namespaces by their labels, in addition to those by name; `None` for no others.
    pub namespace_query: Option<LabelQuery>,
    /// The pods' labels; `None` for no pods at all.
    pub labels: Option<LabelQuery>,
}

impl PodTerm {
    /// Whether a pod in `namespace` with `labels` matches; `namespace_labels` is called only when the name does not
    /// decide.
    pub fn matches<'a>(
        &self,
        namespace: &str,
        labels: Option<&BTreeMap<String, String>>,
        namespace_labels: impl FnOnce() -> Option<&'a BTreeMap<String, String>>,
    ) -> bool {
        self.labels.as_ref().is_some_and(|query| query.matches(labels))
            && (self.namespaces.iter().any(|name| **name == *namespace)
                || self
                    .namespace_query
                    .as_ref()
                    .is_some_and(|query| query.is_empty() || query.matches(namespace_labels())))
    }
}

/// Selects the pods that match all of several terms.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PodQuery {
    /// The terms; a pod has to match all of them.
    pub terms: Vec<PodTerm>,
    /// Whether terminating pods are excluded.
    pub only_staying: bool,
}

impl PodQuery {
    /// A label that every matching pod carries, if there is one that shows from the query.
    pub(crate) fn anchor(&self) -> Option<Label<'_>> {
        self.demanded().next()
    }

    /// All such labels. The same workload is often in many namespaces, so a label has the namespace if the query names just one.
    pub(crate) fn demanded(&self) -> impl Iterator<Item = Label<'_>> {
        self.terms.iter().flat_map(|term| {
            let namespace = match (term.namespaces.as_slice(), &term.namespace_query) {
                ([only], None) => Some(&**only),
                _ => None,
            };
            term.labels.iter().flat_map(LabelQuery::demanded).map(move |(key, value)| (namespace, key, value))
        })
    }

    /// Whether the labels of namespaces decide which pods match.
    pub(crate) fn reads_namespaces(&self) -> bool {
        self.terms.iter().any(|term| term.namespace_query.as_ref().is_some_and(|query| !query.is_empty()))
    }
}
