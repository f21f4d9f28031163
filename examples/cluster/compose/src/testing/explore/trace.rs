//! The record of what happened in one run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use http::StatusCode;
use kube_store::Revision;

use super::perturbation::{EventId, Perturbation, operation};
use super::state::ObjectKey;
use super::step_gate::Step;

/// The number of rejections after which a write counts as being retried forever.
const MIN_RETRIES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Trace {
    /// The entries, with their time since the operator first started.
    pub(super) entries: Vec<(Duration, Entry)>,
    /// The resources that the operator watches.
    pub(super) watched: BTreeSet<String>,
    /// Whether the operator fills a cache in a way that a rewind can affect.
    pub(super) is_rewindable: bool,
    /// The time of the last change or note, or of the end of the scenario.
    pub(super) last_activity: Duration,
    /// The perturbations of single requests that the run would have reached, with their time.
    pub(super) candidates: Vec<(Duration, Perturbation)>,
    pub(super) is_real_time: bool,
    /// The steps of the scenario with their time.
    pub(super) steps: Vec<(Duration, Step)>,
}

#[derive(Debug)]
pub(super) enum Entry {
    Write(Write),
    Event(Event),
    Change(Change),
    /// The perturbation, at the moment that it takes effect.
    Perturbed(String),
    Note(String),
}

/// A write request of the operator.
#[derive(Debug)]
pub(super) struct Write {
    /// The position among the successful writes, or `None` if the write was rejected.
    pub(super) number: Option<usize>,
    pub(super) verb: String,
    pub(super) object: ObjectKey,
    pub(super) subresource: String,
    pub(super) status: StatusCode,
    /// The revisions that were committed during the request. Only set in real time.
    pub(super) revisions: Option<RangeInclusive<Revision>>,
}

/// A watch event that the API server sent to the operator.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) id: EventId,
    pub(super) object: ObjectKey,
    /// `ADDED`, `MODIFIED` or `DELETED`.
    pub(super) event_type: String,
}

/// A change, by anyone, to the compared fields of an object.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) object: ObjectKey,
    pub(super) summary: String,
    pub(super) revision: Revision,
}

impl Write {
    pub(super) fn operation(&self) -> String {
        operation(&self.verb, &self.object.resource, &self.subresource)
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.subresource.is_empty() { "" } else { "/" };
        write!(f, "{} {}{separator}{}", self.verb, self.object, self.subresource)
    }
}

impl Trace {
    pub(super) fn writes(&self) -> impl Iterator<Item = (Duration, &Write)> {
        self.entries
            .iter()
            .filter_map(|(at, entry)| if let Entry::Write(write) = entry { Some((*at, write)) } else { None })
    }

    pub(super) fn events(&self) -> impl Iterator<Item = (Duration, &Event)> {
        self.entries
            .iter()
            .filter_map(|(at, entry)| if let Entry::Event(event) = entry { Some((*at, event)) } else { None })
    }

    pub(super) fn changes(&self) -> impl Iterator<Item = (Duration, &Change)> {
        self.entries.iter().filter_map(|(at, entry)| {
            if let Entry::Change(change) = entry { Some((*at, change)) } else { None }
        })
    }

    /// Returns the description of the perturbation, or `None` if the run never reached it.
    pub(super) fn perturbation(&self) -> Option<&str> {
        self.entries.iter().find_map(|(_, entry)| {
            if let Entry::Perturbed(text) = entry { Some(text.as_str()) } else { None }
        })
    }

    pub(super) fn perturbed_at(&self) -> Option<Duration> {
        let (at, _) = self.entries.iter().find(|(_, entry)| matches!(entry, Entry::Perturbed(_)))?;
        Some(*at)
    }

    pub(super) fn written_resources(&self) -> BTreeSet<String> {
        self.writes().map(|(_, write)| write.object.resource.clone()).collect()
    }

    /// Returns a write that is still being rejected long after the last change, unless the clean run has such
    /// rejections too: some operators create their objects on every resync and ignore `AlreadyExists`.
    pub(super) fn endless_retry(&self, clean: &Self, now: Duration) -> Option<&Write> {
        // Retries that ended in the first half of the quiet period were not endless.
        let recent = (self.last_activity + now) / 2;

        let mut counts = BTreeMap::<String, usize>::new();
        for (at, write) in self.writes() {
            if write.number.is_some() || at <= self.last_activity {
                continue;
            }

            let count = counts.entry(write.to_string()).or_default();
            *count += 1;
            if *count >= MIN_RETRIES && at >= recent && !clean.has_write_like(write) {
                return Some(write);
            }
        }
        None
    }

    /// Whether a write of the same operation got the same status.
    fn has_write_like(&self, write: &Write) -> bool {
        self.writes().any(|(_, other)| other.status == write.status && other.operation() == write.operation())
    }
}
