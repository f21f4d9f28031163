//! The bugs that the simulation injects into members and their disks.

/// A bug injected into the members or their disks, to show that the simulation detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// Votes and acknowledgements are sent before the state that they promise is durable.
    AckBeforePersist,
    /// A member serves reads from its local state without a ReadIndex round.
    StaleRead,
    /// A member applies log entries before they are committed.
    ApplyUncommitted,
    /// A restarted member forgets its vote.
    ForgetVote,
    /// A leader does not deduplicate forwarded proposals.
    TakeTwice,
    /// A member executes a transaction's reads only for its own clients, so only that member can reject the
    /// transaction because of them.
    SkipRange,
    /// A disk acknowledges a batch before it is durable.
    AckBeforeSync,
    /// The applied index is persisted before the applied data.
    MarkerBeforeData,
    /// The applied data is persisted before the applied index.
    DataBeforeMarker,
    /// Compacted versions are deleted from disk before the compaction revision is persisted.
    ForgetCompaction,
    /// A member ignores a failed sync.
    IgnoreFailedSync,
    /// A disk applies a partially written batch after a power failure.
    TornBatch,
    /// A leader's read lease outlasts its followers' election timeout. Needs
    /// [`Settings::lease_reads`](crate::internal::simulation::Settings::lease_reads).
    LongLease,
    /// The marker that invalidates the store's records during a snapshot install is not persisted.
    ForgetMark,
    /// The snapshot install marker is deleted as soon as the first new records are written.
    EarlySwap,
    /// A removed leader stops immediately, without announcing the commit of its removal. Needs
    /// [`Settings::removes_leaders`](crate::internal::simulation::Settings::removes_leaders).
    LeaveAtOnce,
}

impl Mutation {
    /// All bugs that can be injected into members or their disks.
    pub const ALL: [Self; 16] = [
        Self::AckBeforePersist,
        Self::StaleRead,
        Self::ApplyUncommitted,
        Self::ForgetVote,
        Self::TakeTwice,
        Self::SkipRange,
        Self::AckBeforeSync,
        Self::MarkerBeforeData,
        Self::DataBeforeMarker,
        Self::ForgetCompaction,
        Self::IgnoreFailedSync,
        Self::TornBatch,
        Self::LongLease,
        Self::ForgetMark,
        Self::EarlySwap,
        Self::LeaveAtOnce,
    ];

    /// Returns whether the bug shows only with `Settings::interrupt_snapshots`.
    pub(crate) fn needs_interrupted_snapshots(self) -> bool {
        matches!(self, Self::ForgetMark | Self::EarlySwap)
    }
}
