//! The invariants that a simulation run must uphold.

/// An invariant of every run. Each is checked in exactly one place, so an injected bug shows which invariant detects
/// it.
#[doc(alias = "Rule")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Invariant {
    /// A member can restart from its own disk.
    Starts,
    /// A member never stops with an error or panics.
    Runs,
    /// A batch has no conflicting writes to the same record.
    Batch,
    /// A member's term, commit index and applied index never decrease.
    Monotonic,
    /// Log entries with the same index and term are identical, and so are all preceding entries.
    LogMatching,
    /// A committed entry never changes.
    CommittedStays,
    /// Each term has at most one leader, and that leader has all entries committed in earlier terms.
    OneLeader,
    /// A leader that holds a read lease is the leader of the latest term.
    LeadsAlone,
    /// Each revision has the same events on every member.
    OneHistory,
    /// After applying the same log entry, all members have the same revision, compaction revision, key count
    /// and lease count, also across restarts.
    OneState,
    /// The members converge once faults stop.
    Agreement,
    /// The operations on each key are linearizable.
    Linearizable,
    /// Each write gets a unique revision, and no operation sees an older revision than a response that preceded it.
    Revisions,
    /// A read at a revision returns the state at that revision.
    Reads,
    /// A watch skips no event.
    WatchGap,
    /// A watch delivers no event twice.
    WatchTwice,
    /// A watch delivers revisions in increasing order.
    WatchOrder,
    /// A watch delivers nothing from before its start revision.
    WatchStart,
    /// A progress notification is sent only after all events up to its revision.
    WatchProgress,
    /// A watch delivers correct events, with correct previous values.
    WatchContent,
}

/// A violated invariant, with details.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{rule:?}: {what}")]
pub struct InvariantViolation {
    /// The violated invariant.
    pub rule: Invariant,
    /// A description of the violation.
    pub what: String,
}

/// The result of checking an invariant.
pub type InvariantResult<T = ()> = Result<T, InvariantViolation>;

impl Invariant {
    /// Returns a violation of this invariant as an error.
    ///
    /// # Errors
    /// Always returns an error.
    pub fn broken<T>(self, what: impl Into<String>) -> InvariantResult<T> {
        Err(self.violation(what))
    }

    pub(super) fn violation(self, what: impl Into<String>) -> InvariantViolation {
        InvariantViolation { rule: self, what: what.into() }
    }
}
