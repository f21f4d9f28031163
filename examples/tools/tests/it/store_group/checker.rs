//! A consistency checker that compares what clients and watchers observed with the members' event histories.

use std::collections::BTreeMap;
use std::fmt;

use kube_store::Revision;
use kube_store::internal::simulation::{History, InvariantViolation, RecordedWatch};

/// The start and end time of an operation, in arbitrary units.
#[derive(Debug, Clone, Copy)]
pub(super) struct OperationTimeSpan {
    pub(super) start: u64,
    pub(super) end: u64,
}

/// An acknowledged write. Every write uses a unique key.
#[derive(Debug, Clone)]
pub(super) struct AcknowledgedWrite {
    pub(super) key: String,
    pub(super) revision: Revision,
    pub(super) span: OperationTimeSpan,
}

/// A linearizable read of one key.
#[derive(Debug, Clone)]
pub(super) struct ObservedRead {
    pub(super) key: String,
    /// The store revision in the response header.
    pub(super) revision: Revision,
    /// The key's mod revision, if the key existed.
    pub(super) mod_revision: Option<Revision>,
    pub(super) span: OperationTimeSpan,
}

/// All writes, reads and watch responses that the clients observed.
#[derive(Debug, Clone, Default)]
pub(super) struct ClientObservations {
    pub(super) writes: Vec<AcknowledgedWrite>,
    pub(super) reads: Vec<ObservedRead>,
    /// The consecutive watches of one watcher, each resuming where the previous one ended.
    pub(super) watches: Vec<RecordedWatch>,
}

/// A consistency violation found by the checker.
#[derive(Debug, Clone)]
pub(super) enum ConsistencyViolation {
    /// A member's history has a gap or diverges from another member's.
    History(String),
    /// An acknowledged write is missing from the history, or is at a different revision.
    LostWrite(String),
    /// A read missed a write that was acknowledged before the read began.
    StaleRead(String),
    /// A watch delivered events that do not match the history.
    Watch(String),
}

/// A predicate that tells whether a violation matches the injected fault.
pub(super) type ExpectedViolationPredicate = fn(&ConsistencyViolation) -> bool;

impl fmt::Display for ConsistencyViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::History(message) => write!(f, "no one history: {message}"),
            Self::LostWrite(message) => write!(f, "a lost write: {message}"),
            Self::StaleRead(message) => write!(f, "a stale read: {message}"),
            Self::Watch(message) => write!(f, "an untrue watch: {message}"),
        }
    }
}

impl From<InvariantViolation> for ConsistencyViolation {
    fn from(broken: InvariantViolation) -> Self {
        Self::Watch(broken.to_string())
    }
}

impl ClientObservations {
    /// Checks that all members share one gapless history, and that it contains every acknowledged write at
    /// its reported revision. Reads must match the history and all earlier responses, and the watcher must
    /// have received each event once and in order.
    pub(super) fn check(&self, members: &[History]) -> Result<(), ConsistencyViolation> {
        let history = common_history(members)?;
        let written: BTreeMap<String, Revision> = (2..=history.newest())
            .flat_map(|revision| history.events(revision))
            .map(|event| (String::from_utf8_lossy(&event.kv.key).into_owned(), event.kv.mod_revision))
            .collect();
        for write in &self.writes {
            if written.get(&write.key) != Some(&write.revision) {
                let found = written.get(&write.key);
                return Err(ConsistencyViolation::LostWrite(format!(
                    "{write:?} was acknowledged, found is {found:?}"
                )));
            }
        }
        self.check_reads(&written)?;
        self.check_watches(history)
    }

    fn check_reads(&self, written: &BTreeMap<String, Revision>) -> Result<(), ConsistencyViolation> {
        let timeline = self.revision_timeline();
        for read in &self.reads {
            let expected = written.get(&read.key).copied().filter(|at| *at <= read.revision);
            if read.mod_revision != expected {
                return Err(ConsistencyViolation::StaleRead(format!(
                    "{read:?}, and it was written at {expected:?}"
                )));
            }
            let before = timeline.partition_point(|(end, _)| *end < read.span.start);
            let newest = before.checked_sub(1).map_or(0, |at| timeline[at].1);
            if newest > read.revision {
                let message = format!("{read:?} began after an answer at revision {newest}");
                return Err(ConsistencyViolation::StaleRead(message));
            }
        }
        Ok(())
    }

    /// Returns the completion time of each operation in order, with the highest revision reported up to that time.
    fn revision_timeline(&self) -> Vec<(u64, Revision)> {
        let writes = self.writes.iter().map(|write| (write.span.end, write.revision));
        let reads = self.reads.iter().map(|read| (read.span.end, read.revision));
        let mut timeline: Vec<_> = writes.chain(reads).collect();
        timeline.sort_unstable();
        let mut newest = 0;
        for (_, revision) in &mut timeline {
            newest = newest.max(*revision);
            *revision = newest;
        }
        timeline
    }

    fn check_watches(&self, history: &History) -> Result<(), ConsistencyViolation> {
        self.watches.iter().try_for_each(|watched| watched.check(history))?;
        let newest = self.writes.iter().map(|write| write.revision).max().unwrap_or(0);
        if self.watches.iter().any(|watched| watched.is_done(newest)) {
            return Ok(());
        }
        Err(ConsistencyViolation::Watch(format!("the watcher was not told {newest}")))
    }
}

/// Returns the longest history, after checking that every history is gapless and a prefix of it.
fn common_history(members: &[History]) -> Result<&History, ConsistencyViolation> {
    let longest = members.iter().max_by_key(|history| history.newest());
    let longest = longest.ok_or_else(|| ConsistencyViolation::History("no member tells one".into()))?;
    for (member, history) in members.iter().enumerate() {
        for revision in 2..=history.newest() {
            if history.events(revision).is_empty() {
                return Err(ConsistencyViolation::History(format!(
                    "member {member} has no revision {revision}"
                )));
            }
            if history.events(revision) != longest.events(revision) {
                return Err(ConsistencyViolation::History(format!(
                    "member {member} has another revision {revision}"
                )));
            }
        }
    }
    Ok(longest)
}

#[cfg(test)]
mod tests {
    use kube_store::internal::simulation::RecordedWatchResponse;
    use kube_store::{Event, EventKind, KeyRange, KeyValue, WatchRequest};

    use super::*;

    fn event(revision: Revision) -> Event {
        let key = format!("k{revision}").into();
        let kv = KeyValue {
            key,
            mod_revision: revision,
            create_revision: revision,
            version: 1,
            ..KeyValue::default()
        };
        Event { kind: EventKind::Put, kv, prev: None }
    }

    fn history(revisions: impl IntoIterator<Item = Revision>) -> History {
        let mut history = History::default();
        revisions.into_iter().for_each(|revision| history.add(revision, vec![event(revision)]));
        history
    }

    fn write(revision: Revision, start: u64, end: u64) -> AcknowledgedWrite {
        AcknowledgedWrite { key: format!("k{revision}"), revision, span: OperationTimeSpan { start, end } }
    }

    fn read(key: Revision, revision: Revision, found: bool, start: u64, end: u64) -> ObservedRead {
        ObservedRead {
            key: format!("k{key}"),
            revision,
            mod_revision: found.then_some(key),
            span: OperationTimeSpan { start, end },
        }
    }

    fn watched(revisions: impl IntoIterator<Item = Revision>) -> RecordedWatch {
        let responses = revisions
            .into_iter()
            .map(|revision| RecordedWatchResponse::Events(vec![event(revision)]))
            .collect();
        RecordedWatch {
            request: WatchRequest::new(KeyRange::All).from_revision(1),
            opened: 1,
            told: responses,
        }
    }

    /// Returns a consistent run: four sequential writes, reads during and after them, and a watcher that
    /// received every event.
    fn consistent_run() -> (ClientObservations, Vec<History>) {
        let writes = (2..6).map(|revision| write(revision, revision as u64 * 10, revision as u64 * 10 + 5));
        let reads = vec![read(3, 2, false, 26, 33), read(3, 3, true, 31, 36), read(5, 5, true, 56, 57)];
        let observations =
            ClientObservations { writes: writes.collect(), reads, watches: vec![watched(2..6)] };
        (observations, vec![history(2..6), history(2..7), history(2..5)])
    }

    type HistoryCorruptionFn = fn(&mut ClientObservations, &mut Vec<History>);

    #[test]
    fn checker_accepts_consistent_history() {
        let (observations, members) = consistent_run();
        observations.check(&members).unwrap();
    }

    #[test]
    fn checker_classifies_each_consistency_violation() {
        let history_differs: ExpectedViolationPredicate = |v| matches!(v, ConsistencyViolation::History(_));
        let lost_write: ExpectedViolationPredicate = |v| matches!(v, ConsistencyViolation::LostWrite(_));
        let stale_read: ExpectedViolationPredicate = |v| matches!(v, ConsistencyViolation::StaleRead(_));
        let bad_watch: ExpectedViolationPredicate = |v| matches!(v, ConsistencyViolation::Watch(_));
        let cases: [(&str, HistoryCorruptionFn, ExpectedViolationPredicate); 11] = [
            ("a gap in a history", |_, m| m[0] = history([2, 3, 5]), history_differs),
            (
                "two histories",
                |_, m| {
                    let mut other = history(2..4);
                    other.add(4, vec![event(40)]);
                    m[0] = other;
                },
                history_differs,
            ),
            ("no member reports a history", |_, m| m.clear(), history_differs),
            ("a lost write", |s, _| s.writes.push(write(9, 90, 91)), lost_write),
            ("a write at another revision", |s, _| s.writes[1].revision = 2, lost_write),
            ("a stale value", |s, _| s.reads.push(read(2, 3, true, 60, 61)), stale_read),
            ("a read back in time", |s, _| s.reads.push(read(2, 4, true, 58, 59)), stale_read),
            ("a key that is not seen", |s, _| s.reads.push(read(2, 5, false, 58, 59)), stale_read),
            ("a watch with a gap", |s, _| s.watches = vec![watched([2, 3, 5])], bad_watch),
            ("a watch with a duplicate", |s, _| s.watches = vec![watched([2, 3, 3, 4, 5])], bad_watch),
            ("a watch that ends early", |s, _| s.watches = vec![watched([2, 3])], bad_watch),
        ];
        for (name, inject_fault, is_expected) in cases {
            let (mut observations, mut members) = consistent_run();
            inject_fault(&mut observations, &mut members);
            let violation = observations.check(&members).unwrap_err();
            assert!(is_expected(&violation), "{name}: {violation}");
        }
    }
}
