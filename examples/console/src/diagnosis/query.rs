//! The queries that a diagnosis asks its driver to answer.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::finding::{Link, LogRef};
use super::kind::Kind;
use super::probe::Scheme;

/// A query for objects of one kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    pub(crate) kind: Kind,
    /// Empty for all namespaces, and for a kind without a namespace.
    pub(crate) namespace: String,
    pub(crate) extent: Extent,
    /// A label selector.
    pub(crate) labels: String,
    /// A field selector.
    pub(crate) fields: String,
}

/// The part of a collection that a [`Query`] reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// The first page of the list, which is enough to find a cause.
    FirstPage,
    FirstObject,
    Named(String),
}

impl Query {
    pub(super) fn all(kind: Kind, namespace: &str) -> Self {
        Self {
            kind,
            namespace: namespace.into(),
            extent: Extent::FirstPage,
            labels: String::new(),
            fields: String::new(),
        }
    }
}

/// The answer to a [`Query`], before it is decoded. It is empty for an object that does not exist.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) objects: Vec<Value>,
    /// Whether the list has more pages.
    pub(crate) is_truncated: bool,
}

/// A query for the end of a container's log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogQuery {
    pub(crate) pod: Link,
    pub(crate) log: LogRef,
}

/// A query for a pod's response to `GET /`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeQuery {
    pub(crate) pod: Link,
    pub(crate) port: u16,
    pub(crate) scheme: Scheme,
}

/// Answers to queries. A query without an answer reads as unknown and is recorded. The driver answers the recorded
/// queries and runs the diagnosis again, so that only the diagnosis needs to know which objects matter.
#[derive(Debug)]
pub(crate) struct Answers<Q, A> {
    answered: BTreeMap<Q, A>,
    unanswered: RefCell<BTreeSet<Q>>,
}

impl<Q: Ord, A> Answers<Q, A> {
    pub(super) fn new() -> Self {
        Self { answered: BTreeMap::new(), unanswered: RefCell::default() }
    }

    /// Returns the answer, or records the query if there is none yet.
    pub(super) fn ask(&self, query: Q) -> Option<&A> {
        let answer = self.answered.get(&query);
        if answer.is_none() {
            self.unanswered.borrow_mut().insert(query);
        }
        answer
    }

    pub(crate) fn take_unanswered(&mut self) -> Vec<Q> {
        self.unanswered.take().into_iter().collect()
    }

    pub(super) fn has_unanswered(&self) -> bool {
        !self.unanswered.borrow().is_empty()
    }

    pub(super) fn insert(&mut self, query: Q, answer: A) {
        self.answered.insert(query, answer);
    }

    pub(crate) fn extend(&mut self, answers: impl IntoIterator<Item = (Q, A)>) {
        self.answered.extend(answers);
    }

    pub(super) fn answered(&self) -> &BTreeMap<Q, A> {
        &self.answered
    }
}
