//! The related objects that a diagnosis has asked for.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::kind::{EVENT, Kind, POD};
use super::object::{last_seen, name, namespace, selector_string};
use crate::target::text;

/// A get if `name` is set, and otherwise a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    pub(crate) kind: Kind,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) labels: String,
    pub(crate) fields: String,
}

impl Query {
    fn all(kind: Kind, namespace: &str) -> Self {
        let empty = String::new;
        Self { kind, namespace: namespace.into(), name: empty(), labels: empty(), fields: empty() }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Lookup<'a> {
    Found(&'a Value),
    Missing,
    /// The object could not be read, for example without permission.
    Unknown,
}

impl<'a> Lookup<'a> {
    pub(crate) fn found(self) -> Option<&'a Value> {
        if let Self::Found(object) = self { Some(object) } else { None }
    }
}

/// Answers to queries. A query without an answer reads as unknown and is recorded. The driver answers the recorded
/// queries and runs the diagnosis again, so that only the diagnosis needs to know which objects matter.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    answers: BTreeMap<Query, Option<Vec<Value>>>,
    unanswered: RefCell<BTreeSet<Query>>,
}

impl Observed {
    pub(crate) fn take_unanswered(&mut self) -> BTreeSet<Query> {
        self.unanswered.take()
    }

    /// Stores the objects that match `query`, or `None` if they cannot be read.
    pub(crate) fn insert(&mut self, query: Query, objects: Option<Vec<Value>>) {
        self.answers.insert(query, objects);
    }

    pub(crate) fn get(&self, kind: Kind, namespace: &str, name: &str) -> Lookup<'_> {
        if name.is_empty() {
            return Lookup::Missing;
        }
        match self.answer(Query { name: name.into(), ..Query::all(kind, namespace) }) {
            Some([object, ..]) => Lookup::Found(object),
            Some([]) => Lookup::Missing,
            None => Lookup::Unknown,
        }
    }

    pub(crate) fn list(&self, kind: Kind, namespace: &str) -> Option<&[Value]> {
        self.answer(Query::all(kind, namespace))
    }

    pub(crate) fn select(&self, kind: Kind, namespace: &str, labels: String) -> Option<&[Value]> {
        self.answer(Query { labels, ..Query::all(kind, namespace) })
    }

    /// Returns the pods that a workload or Service selects.
    pub(crate) fn pods_of(&self, object: &Value) -> Option<&[Value]> {
        match selector_string(&object["spec"]["selector"]) {
            labels if labels.is_empty() => Some(&[]),
            labels => self.select(POD, namespace(object), labels),
        }
    }

    /// Returns the object's Events, newest first, without those of an earlier object of the same name.
    pub(crate) fn events(&self, object: &Value) -> Vec<&Value> {
        let escaped = name(object).replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let fields = format!("involvedObject.kind={},involvedObject.name={escaped}", text(&object["kind"]));
        let all = self.answer(Query { fields, ..Query::all(EVENT, namespace(object)) });
        // A kubelet puts its node's name in place of the UID, and a static pod's UID in place of its mirror's.
        let meta = &object["metadata"];
        let uids =
            [&Value::Null, &meta["uid"], &meta["name"], &meta["annotations"]["kubernetes.io/config.mirror"]];
        let is_current = |event: &&Value| uids.contains(&&event["involvedObject"]["uid"]);
        let mut events = Vec::from_iter(all.unwrap_or_default().iter().filter(is_current));
        // Names end in the time of creation, which orders the Events of one second.
        events.sort_by_key(|&event| std::cmp::Reverse((last_seen(event), name(event))));
        events
    }

    /// Returns the object's newest Event with one of these reasons.
    pub(crate) fn last_event(&self, object: &Value, reasons: &[&str]) -> Option<&Value> {
        self.events(object).into_iter().find(|event| reasons.contains(&text(&event["reason"])))
    }

    fn answer(&self, query: Query) -> Option<&[Value]> {
        let answer = self.answers.get(&query);
        if answer.is_none() {
            self.unanswered.borrow_mut().insert(query);
        }
        answer?.as_deref()
    }
}
