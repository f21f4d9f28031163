//! The related objects that a diagnosis has asked for.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;
use kube_cluster_redact::Redactor;
use serde_json::Value;

use super::finding::{Link, LogRef};
use super::kind::{EVENT, Kind, POD, SECRET};
use super::object::{last_seen, name, namespace, selector_string};
use super::probe::{Outcome, Scheme};
use super::request::{Reply, RequestQuery};
use super::secret;
use crate::target::text;

/// A get if `name` is set, and otherwise a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Query {
    pub(crate) kind: Kind,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) labels: String,
    pub(crate) fields: String,
    /// Whether the first object of the list is enough.
    pub(crate) is_sample: bool,
}

impl Query {
    fn all(kind: Kind, namespace: &str) -> Self {
        let empty = String::new;
        Self {
            kind,
            namespace: namespace.into(),
            name: empty(),
            labels: empty(),
            fields: empty(),
            is_sample: false,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogQuery {
    pub(crate) pod: Link,
    pub(crate) log: LogRef,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProbeQuery {
    pub(crate) pod: Link,
    pub(crate) port: u16,
    pub(crate) scheme: Scheme,
}

/// The answer to a [`Query`].
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) objects: Vec<Value>,
    pub(crate) is_truncated: bool,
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
#[derive(Debug)]
pub(crate) struct Answers<Q, A> {
    known: BTreeMap<Q, A>,
    unanswered: RefCell<BTreeSet<Q>>,
}

impl<Q: Ord, A> Answers<Q, A> {
    fn new() -> Self {
        Self { known: BTreeMap::new(), unanswered: RefCell::default() }
    }

    pub(crate) fn take_unanswered(&mut self) -> Vec<Q> {
        Vec::from_iter(self.unanswered.take())
    }

    pub(crate) fn extend(&mut self, answers: impl IntoIterator<Item = (Q, A)>) {
        self.known.extend(answers);
    }

    fn is_complete(&self) -> bool {
        self.unanswered.borrow().is_empty()
    }

    fn ask(&self, query: Q) -> Option<&A> {
        let answer = self.known.get(&query);
        if answer.is_none() {
            self.unanswered.borrow_mut().insert(query);
        }
        answer
    }
}

/// The inputs of a diagnosis. An answer is `None` if it cannot be read.
#[derive(Debug)]
pub(crate) struct Observed {
    now: Timestamp,
    pub(crate) objects: Answers<Query, Option<Page>>,
    pub(crate) logs: Answers<LogQuery, Option<String>>,
    pub(crate) probes: Answers<ProbeQuery, Outcome>,
    pub(crate) requests: Answers<RequestQuery, Result<Reply, String>>,
    /// Knows the values of the Secrets in `objects`, which has none of them.
    pub(super) redactor: Redactor,
}

impl Observed {
    pub(crate) fn at(now: Timestamp) -> Self {
        Self {
            now,
            objects: Answers::new(),
            logs: Answers::new(),
            probes: Answers::new(),
            requests: Answers::new(),
            redactor: Redactor::default(),
        }
    }

    /// Adds answers about objects. The values of Secrets move to the redactor.
    pub(crate) fn add_objects(&mut self, answers: Vec<(Query, Option<Page>)>) {
        for (query, mut page) in answers {
            if query.kind == SECRET
                && let Some(page) = &mut page
            {
                for object in &mut page.objects {
                    self.redactor.learn_secret_data(&object["data"]);
                    secret::redact(object);
                }
            }
            self.objects.known.insert(query, page);
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the seconds since an RFC 3339 time.
    pub(crate) fn age(&self, time: &Value) -> Option<i64> {
        Some(self.now.as_second() - time.as_str()?.parse::<Timestamp>().ok()?.as_second())
    }

    pub(crate) fn log(&self, pod: &Link, log: &LogRef) -> Option<&str> {
        self.logs.ask(LogQuery { pod: pod.clone(), log: log.clone() })?.as_deref()
    }

    /// Makes the driver connect to the pod, so it is only for a user who asked for a probe.
    pub(crate) fn probe(&self, pod: &Value, port: u16, scheme: Scheme) -> Option<&Outcome> {
        self.probes.ask(ProbeQuery { pod: Link::to(pod), port, scheme })
    }

    /// Makes the driver connect to an ingress controller, so it is only for a user who asked for a request.
    pub(crate) fn request(&self, query: &RequestQuery) -> Option<&Result<Reply, String>> {
        self.requests.ask(query.clone())
    }

    pub(crate) fn named_in_any_namespace(&self, kind: Kind, wanted: &str) -> Option<&Value> {
        let query = Query { fields: format!("metadata.name={wanted}"), ..Query::all(kind, "") };
        self.answer(query)?.iter().find(|it| name(it) == wanted)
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

    pub(crate) fn first(&self, kind: Kind, namespace: &str) -> Option<&Value> {
        self.answer(Query { is_sample: true, ..Query::all(kind, namespace) })?.first()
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

    pub(crate) fn events_with_reason(&self, namespace: &str, reason: &str) -> Option<&[Value]> {
        self.answer(Query { fields: format!("reason={reason}"), ..Query::all(EVENT, namespace) })
    }

    pub(crate) fn is_truncated(&self, kind: Kind, namespace: &str) -> bool {
        matches!(self.objects.ask(Query::all(kind, namespace)), Some(Some(page)) if page.is_truncated)
    }

    /// Returns sentences on what the driver's limits have kept from the diagnoses so far.
    pub(crate) fn omissions(&self) -> Vec<String> {
        let truncated = self.objects.known.iter().filter_map(|(query, page)| {
            let page = page.as_ref().filter(|it| it.is_truncated)?;
            Some(format!("Only the first {} related {} were read.", page.objects.len(), query.kind.resource))
        });

        let mut notes = Vec::from_iter(truncated);
        let are_pods_complete = self.probes.is_complete() && self.logs.is_complete();
        if !(self.objects.is_complete() && are_pods_complete && self.requests.is_complete()) {
            notes.push("Some checks were skipped at the request limit. Name fewer objects.".into());
        }
        notes
    }

    fn answer(&self, query: Query) -> Option<&[Value]> {
        Some(&self.objects.ask(query)?.as_ref()?.objects)
    }
}
