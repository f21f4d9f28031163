//! The related objects, logs and responses that a diagnosis has asked for.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Event, Pod};
use k8s_openapi::jiff::Timestamp;
use kube_cluster_redact::Redactor;

use super::finding::LogRef;
use super::kind::{EVENT, Kind, REPLICA_SET, SECRET};
use super::object::{DecodeError, EventExt, Metadata, Object, SelectsPods, TypedObject, Workload};
use super::probe::{Outcome, Scheme};
use super::query::{Answers, Extent, LogQuery, Page, ProbeQuery, Query};
use super::request::{Reply, RequestError, RequestQuery};

/// The annotation in which a mirror pod has the UID of its static pod.
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// The result of a query for one object.
#[derive(Debug)]
pub(crate) enum Lookup<'a, K> {
    Found(&'a K),
    Missing,
    /// The object could not be read or decoded, for example without permission.
    Unknown,
}

impl<'a, K> Lookup<'a, K> {
    pub(crate) fn found(self) -> Option<&'a K> {
        match self {
            Self::Found(object) => Some(object),
            Self::Missing | Self::Unknown => None,
        }
    }
}

/// A [`Page`] whose objects have been decoded.
#[derive(Debug)]
pub(crate) struct DecodedPage {
    objects: Vec<Object>,
    skipped: Vec<DecodeError>,
    is_truncated: bool,
}

/// The inputs of a diagnosis. A method returns `None` for an input that is not known yet or cannot be read.
///
/// An empty namespace stands for all namespaces, and is also used for the kinds that have none.
#[derive(Debug)]
pub(crate) struct Observed {
    now: Timestamp,
    pub(crate) objects: Answers<Query, Option<DecodedPage>>,
    pub(crate) logs: Answers<LogQuery, Option<String>>,
    pub(crate) probes: Answers<ProbeQuery, Outcome>,
    pub(crate) requests: Answers<RequestQuery, Result<Reply, RequestError>>,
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

    /// Decodes and adds answers about objects. The values of Secrets move to the redactor.
    pub(crate) fn add_objects(&mut self, answers: Vec<(Query, Option<Page>)>) {
        for (query, page) in answers {
            let decoded = page.map(|page| self.decode_page(query.kind, page));
            self.objects.insert(query, decoded);
        }
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the seconds since `time`.
    pub(crate) fn age(&self, time: Option<Timestamp>) -> Option<i64> {
        time.map(|time| self.now.as_second() - time.as_second())
    }

    pub(crate) fn log(&self, pod: &Pod, log: &LogRef) -> Option<&str> {
        self.logs.ask(LogQuery { pod: pod.link(), log: log.clone() })?.as_deref()
    }

    /// Makes the driver connect to the pod, so it is only for a user who asked for a probe.
    pub(crate) fn probe(&self, pod: &Pod, port: u16, scheme: Scheme) -> Option<&Outcome> {
        self.probes.ask(ProbeQuery { pod: pod.link(), port, scheme })
    }

    /// Makes the driver connect to an ingress controller, so it is only for a user who asked for a request.
    pub(crate) fn request(&self, query: &RequestQuery) -> Option<&Result<Reply, RequestError>> {
        self.requests.ask(query.clone())
    }

    pub(crate) fn get<K: TypedObject>(&self, namespace: &str, name: &str) -> Lookup<'_, K> {
        match self.get_object(K::KIND, namespace, name) {
            Lookup::Found(object) => K::from_object(object).map_or(Lookup::Unknown, Lookup::Found),
            Lookup::Missing => Lookup::Missing,
            Lookup::Unknown => Lookup::Unknown,
        }
    }

    /// Like [`get`](Self::get), for a kind that is only known at run time.
    pub(crate) fn get_object(&self, kind: Kind, namespace: &str, name: &str) -> Lookup<'_, Object> {
        // An unset reference, such as a claim's absent class, names no object.
        if name.is_empty() {
            return Lookup::Missing;
        }

        match self.answer(Query { extent: Extent::Named(name.into()), ..Query::all(kind, namespace) }) {
            Some([object, ..]) => Lookup::Found(object),
            Some([]) => Lookup::Missing,
            None => Lookup::Unknown,
        }
    }

    /// Returns an object of this name from any namespace.
    pub(crate) fn find_in_any_namespace<K: TypedObject>(&self, name: &str) -> Option<&K> {
        let query = Query { fields: format!("metadata.name={name}"), ..Query::all(K::KIND, "") };
        self.typed_answer::<K>(query)?.into_iter().find(|object| object.name() == name)
    }

    /// Returns the first page of a list.
    pub(crate) fn list<K: TypedObject>(&self, namespace: &str) -> Option<Vec<&K>> {
        self.typed_answer(Query::all(K::KIND, namespace))
    }

    /// Returns the first object of a list, without reading the others.
    pub(crate) fn first<K: TypedObject>(&self, namespace: &str) -> Option<&K> {
        let query = Query { extent: Extent::FirstObject, ..Query::all(K::KIND, namespace) };
        K::from_object(self.answer(query)?.first()?)
    }

    /// Returns the objects that match a label selector.
    pub(crate) fn select<K: TypedObject>(&self, namespace: &str, labels: String) -> Option<Vec<&K>> {
        self.typed_answer(Query { labels, ..Query::all(K::KIND, namespace) })
    }

    /// Whether [`list`](Self::list) is known to lack the later pages.
    pub(crate) fn is_truncated<K: TypedObject>(&self, namespace: &str) -> bool {
        self.page(Query::all(K::KIND, namespace)).is_some_and(|page| page.is_truncated)
    }

    /// Whether [`list`](Self::list) has every object, so that one that it lacks does not exist.
    pub(crate) fn is_complete<K: TypedObject>(&self, namespace: &str) -> bool {
        self.page(Query::all(K::KIND, namespace))
            .is_some_and(|page| !page.is_truncated && page.skipped.is_empty())
    }

    /// Returns the workloads of one kind, or none if they cannot be read.
    pub(crate) fn workloads(&self, kind: Kind, namespace: &str) -> Vec<&Workload> {
        let objects = self.answer(Query::all(kind, namespace)).unwrap_or_default();
        objects.iter().filter_map(Object::as_workload).collect()
    }

    /// Returns the ReplicaSets of a Deployment, or none if they cannot be read.
    pub(crate) fn replica_sets_of(&self, deployment: &Workload) -> Vec<&Workload> {
        let query =
            Query { labels: deployment.pod_selector(), ..Query::all(REPLICA_SET, deployment.namespace()) };
        let objects = self.answer(query).unwrap_or_default();
        objects.iter().filter_map(Object::as_workload).filter(|set| set.is_owned_by(deployment)).collect()
    }

    /// Returns the pods that an object selects.
    pub(crate) fn pods_of(&self, object: &dyn SelectsPods) -> Option<Vec<&Pod>> {
        // An empty selector would list all pods.
        let selector = object.pod_selector();
        if selector.is_empty() {
            return Some(Vec::new());
        }
        self.select(object.namespace(), selector)
    }

    /// Returns the object's owner of this kind, but not a later object of the same name.
    pub(crate) fn owner(&self, object: &dyn Metadata, kind: Kind) -> Option<&Object> {
        let reference = object.owner_references().iter().find(|reference| reference.kind == kind.name)?;
        let owner = self.get_object(kind, object.namespace(), &reference.name).found();
        owner.filter(|owner| owner.uid() == reference.uid)
    }

    /// Returns the object's Events, newest first, without those of an earlier object of the same name.
    pub(crate) fn events(&self, object: &dyn Metadata) -> Vec<&Event> {
        let escaped_name = object.name().replace('\\', r"\\").replace(',', r"\,").replace('=', r"\=");
        let fields = format!("involvedObject.kind={},involvedObject.name={escaped_name}", object.kind());
        let query = Query { fields, ..Query::all(EVENT, object.namespace()) };

        let mut events = self.typed_answer::<Event>(query).unwrap_or_default();
        events.retain(|event| has_uid_of(event, object));
        // Names end in the time of creation, which orders the Events of one second.
        events.sort_by_key(|&event| Reverse((event.last_seen().map(Timestamp::as_second), event.name())));
        events
    }

    /// Returns the object's newest Event with one of these reasons.
    pub(crate) fn last_event(&self, object: &dyn Metadata, reasons: &[&str]) -> Option<&Event> {
        self.events(object).into_iter().find(|event| reasons.contains(&event.reason()))
    }

    pub(crate) fn events_with_reason(&self, namespace: &str, reason: &str) -> Option<Vec<&Event>> {
        self.typed_answer(Query { fields: format!("reason={reason}"), ..Query::all(EVENT, namespace) })
    }

    /// Returns sentences on the inputs that the diagnoses so far have had to do without.
    pub(crate) fn omissions(&self) -> Vec<String> {
        let mut notes = Vec::new();
        // Several queries can return the same object.
        let mut skipped = BTreeSet::new();

        for (query, page) in self.objects.answered() {
            let Some(page) = page else { continue };
            if page.is_truncated {
                let count = page.objects.len() + page.skipped.len();
                notes.push(format!("Only the first {count} related {} were read.", query.kind.resource));
            }
            skipped.extend(page.skipped.iter().map(DecodeError::note));
        }
        notes.extend(skipped);

        if self.objects.has_unanswered()
            || self.probes.has_unanswered()
            || self.logs.has_unanswered()
            || self.requests.has_unanswered()
        {
            notes.push("Some checks were skipped at the request limit. Name fewer objects.".into());
        }
        notes
    }

    fn decode_page(&mut self, kind: Kind, page: Page) -> DecodedPage {
        let mut objects = Vec::new();
        let mut skipped = Vec::new();

        for json in page.objects {
            if kind == SECRET {
                self.redactor.learn_secret_data(&json["data"]);
            }
            match Object::decode_as(kind, &json) {
                Ok(object) => objects.push(object),
                Err(error) => skipped.push(error),
            }
        }
        DecodedPage { objects, skipped, is_truncated: page.is_truncated }
    }

    fn page(&self, query: Query) -> Option<&DecodedPage> {
        self.objects.ask(query)?.as_ref()
    }

    fn answer(&self, query: Query) -> Option<&[Object]> {
        let page = self.page(query)?;

        // An empty answer would claim that the skipped objects do not exist.
        if page.objects.is_empty() && !page.skipped.is_empty() {
            return None;
        }
        Some(page.objects.as_slice())
    }

    fn typed_answer<K: TypedObject>(&self, query: Query) -> Option<Vec<&K>> {
        Some(self.answer(query)?.iter().filter_map(K::from_object).collect())
    }
}

/// Whether an Event has the object's UID, or none.
fn has_uid_of(event: &Event, object: &dyn Metadata) -> bool {
    let Some(uid) = event.involved_object.uid.as_deref() else { return true };

    // A kubelet puts its node's name in place of the UID, and a static pod's UID in place of its mirror's.
    uid == object.uid() || uid == object.name() || object.annotation(MIRROR_ANNOTATION) == Some(uid)
}
