//! The bugs in etcd's robustness track record, each as a scenario: a bug of the same kind is injected and an invariant
//! detects it; without it, the same seeds uphold all invariants.
//!
//! | scenario | etcd issue | injected bug | detected by |
//! |---|---|---|---|
//! | crash under load | [13766] | the applied index is persisted before the applied data | `Starts`, `OneState` |
//! | a lone member loses a write | [14370] | a disk or a member acknowledges a write before syncing it | `Starts`, `CommittedStays`, `OneState`, … |
//! | auth is enabled | [14571] | a server misses users that arrived in a snapshot | a server test in `tests/it/users.rs` |
//! | crash during defragmentation | [14685] | the applied data is persisted before the applied index | `Starts`, `OneState` |
//! | progress out of step | [15220] | a watch sends a progress notification before earlier events | `WatchProgress` |
//! | back in time after a partition | [15271] | a watch resends an older response | `WatchOrder` |
//! | twice in a transaction | [17247] | a watch sends an event twice | `WatchTwice` |
//! | starved watch | [17529] | a watch drops buffered responses when its reader is slow | `WatchGap`, `WatchProgress` |
//! | crash during compaction | [17780] | compacted versions are deleted before the compaction revision is persisted | `Starts`, `OneState` |
//! | compaction of a delete | [18089] | a watch from the compaction revision omits that revision's deletes | `WatchGap`, `WatchProgress` |
//! | transaction reads the compacted | [18667] | only the member that received the transaction rejects it | `OneHistory`, `OneState` |
//! | compaction passes a watch | [19179] | compaction removes a delete event that a watch has not delivered yet | `WatchGap`, `WatchProgress` |
//! | watch of the future | [20221] | a watch from a future revision starts immediately, or reports progress at the current revision | `WatchStart` |
//!
//! The remaining scenarios inject other bugs into members, disks and stores, and have no etcd issue.
//!
//! [13766]: https://github.com/etcd-io/etcd/issues/13766
//! [14370]: https://github.com/etcd-io/etcd/issues/14370
//! [14571]: https://github.com/etcd-io/etcd/issues/14571
//! [14685]: https://github.com/etcd-io/etcd/pull/14685
//! [15220]: https://github.com/etcd-io/etcd/issues/15220
//! [15271]: https://github.com/etcd-io/etcd/issues/15271
//! [17247]: https://github.com/etcd-io/etcd/issues/17247
//! [17529]: https://github.com/etcd-io/etcd/issues/17529
//! [17780]: https://github.com/etcd-io/etcd/issues/17780
//! [18089]: https://github.com/etcd-io/etcd/issues/18089
//! [18667]: https://github.com/etcd-io/etcd/issues/18667
//! [19179]: https://github.com/etcd-io/etcd/issues/19179
//! [20221]: https://github.com/etcd-io/etcd/issues/20221

use std::sync::Arc;

use super::faulty_store::{FaultyStore, StoreFault};
use super::model_test::{SingleStoreEnvironment, exercise};
use super::rule::{Invariant, InvariantResult, InvariantViolation};
use super::{Mutation, Settings, run};
use crate::{MemoryStore, Store};

/// The number of steps in each run of the randomized model-based test.
const STEPS: usize = 400;

/// A bug to inject, and the invariants that must detect it.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// A short description of the scenario.
    pub name: &'static str,
    /// The number of the etcd issue that it models, if any.
    pub etcd: Option<u32>,
    /// The initial number of members, for a bug injected into a Raft group.
    pub members: u64,
    /// The injected bug.
    pub planted: InjectedBug,
    /// The invariants that may be the first to detect the bug.
    pub seen_by: &'static [Invariant],
}

/// An injected bug, by the layer that it is injected into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InjectedBug {
    /// A bug in the members of a Raft group or in their disks.
    Group(Mutation),
    /// A bug between a store and its clients.
    Store(StoreFault),
}

/// Returns a scenario that injects a bug into a Raft group of three members.
const fn group(name: &'static str, mutation: Mutation, seen_by: &'static [Invariant]) -> Scenario {
    Scenario { name, etcd: None, members: 3, planted: InjectedBug::Group(mutation), seen_by }
}

/// Returns a scenario that injects a bug between a store and its clients.
const fn store(name: &'static str, fault: StoreFault, seen_by: &'static [Invariant]) -> Scenario {
    Scenario { name, etcd: None, members: 1, planted: InjectedBug::Store(fault), seen_by }
}

impl Scenario {
    /// All scenarios.
    pub const ALL: &[Self] = &[
        group("crash under load", Mutation::MarkerBeforeData, &[Invariant::Starts, Invariant::OneState])
            .etcd_issue(13766),
        group("a lone member loses a write", Mutation::AckBeforeSync, DATA_LOSS_RULES)
            .with_members(1)
            .etcd_issue(14370),
        group(
            "crash during defragmentation",
            Mutation::DataBeforeMarker,
            &[Invariant::Starts, Invariant::OneState],
        )
        .etcd_issue(14685),
        store("progress out of step", StoreFault::ProgressAhead, &[Invariant::WatchProgress])
            .etcd_issue(15220),
        store("back in time after a partition", StoreFault::BackInTime, &[Invariant::WatchOrder])
            .etcd_issue(15271),
        store("twice in a transaction", StoreFault::Twice, &[Invariant::WatchTwice]).etcd_issue(17247),
        store("starved watch", StoreFault::LoseWhenSlow, SKIPPED_EVENT_RULES).etcd_issue(17529),
        group(
            "crash during compaction",
            Mutation::ForgetCompaction,
            &[Invariant::Starts, Invariant::OneState],
        )
        .with_members(1)
        .etcd_issue(17780),
        store("compaction of a delete", StoreFault::ForgetDeletes, SKIPPED_EVENT_RULES).etcd_issue(18089),
        group(
            "transaction reads the compacted",
            Mutation::SkipRange,
            &[Invariant::OneHistory, Invariant::OneState],
        )
        .etcd_issue(18667),
        store("compaction passes a watch", StoreFault::CompactDeletes, SKIPPED_EVENT_RULES).etcd_issue(19179),
        store("watch of the future", StoreFault::PastForFuture, &[Invariant::WatchStart]).etcd_issue(20221),
        store("progress before the future", StoreFault::ProgressOfNow, &[Invariant::WatchStart])
            .etcd_issue(20221),
        group("votes before they are durable", Mutation::AckBeforePersist, DATA_LOSS_RULES),
        group("a forgotten vote", Mutation::ForgetVote, DATA_LOSS_RULES),
        group(
            "a stale read of a member",
            Mutation::StaleRead,
            &[Invariant::Linearizable, Invariant::Revisions],
        ),
        group("uncommitted entries", Mutation::ApplyUncommitted, DATA_LOSS_RULES),
        group(
            "a proposal taken twice",
            Mutation::TakeTwice,
            &[Invariant::Linearizable, Invariant::Revisions],
        ),
        group("a failed sync ignored", Mutation::IgnoreFailedSync, DATA_LOSS_RULES),
        group(
            "a lease that lasts too long",
            Mutation::LongLease,
            &[Invariant::LeadsAlone, Invariant::Linearizable],
        ),
        group("a torn batch", Mutation::TornBatch, DATA_LOSS_RULES),
        group("crash while a snapshot is put in place", Mutation::ForgetMark, PARTIAL_SNAPSHOT_RULES),
        group("a snapshot in place too early", Mutation::EarlySwap, PARTIAL_SNAPSHOT_RULES),
        group("the leader of a pair is removed", Mutation::LeaveAtOnce, &[Invariant::Agreement])
            .with_members(2),
        store("a watch with a gap", StoreFault::SkipEvent, SKIPPED_EVENT_RULES),
        store("a stale read", StoreFault::StaleRead, &[Invariant::Linearizable]),
        store("a lost write", StoreFault::LoseWrite, &[Invariant::Revisions, Invariant::Linearizable]),
        store("a revision used again", StoreFault::ReuseRevision, &[Invariant::Revisions]),
        store("a wrong lease", StoreFault::WrongLease, &[Invariant::Linearizable, Invariant::Reads]),
    ];

    const fn etcd_issue(self, number: u32) -> Self {
        Self { etcd: Some(number), ..self }
    }

    const fn with_members(self, members: u64) -> Self {
        Self { members, ..self }
    }

    /// Runs `seed` with the bug injected.
    ///
    /// # Errors
    /// Returns the invariant violation, which some seed must produce.
    pub fn run(&self, seed: u64) -> InvariantResult {
        match self.planted {
            InjectedBug::Group(mutation) => self.run_group(seed, Some(mutation)),
            InjectedBug::Store(fault) => {
                exercise_store(seed, Arc::new(FaultyStore::new(Arc::new(MemoryStore::new()), fault)))
            }
        }
    }

    /// Runs `seed` without the bug.
    ///
    /// # Errors
    /// Returns the invariant violation, if any.
    pub fn run_honest(&self, seed: u64) -> InvariantResult {
        match self.planted {
            InjectedBug::Group(_) => self.run_group(seed, None),
            InjectedBug::Store(_) => exercise_store(seed, Arc::new(MemoryStore::new())),
        }
    }

    /// Returns the first of `seeds` that detects the bug, and the violation found.
    pub fn first_seen(&self, mut seeds: std::ops::Range<u64>) -> Option<(u64, InvariantViolation)> {
        seeds.find_map(|seed| self.run(seed).err().map(|broken| (seed, broken)))
    }

    fn run_group(&self, seed: u64, mutation: Option<Mutation>) -> InvariantResult {
        let lease_reads = self.planted == InjectedBug::Group(Mutation::LongLease);
        let interrupt_snapshots =
            matches!(self.planted, InjectedBug::Group(mutation) if mutation.needs_interrupted_snapshots());
        let settings = Settings {
            members: self.members,
            lease_reads,
            interrupt_snapshots,
            removes_leaders: self.planted == InjectedBug::Group(Mutation::LeaveAtOnce),
            mutation,
            ..Settings::default()
        };
        run(seed, &settings).map(drop).map_err(|violation| violation.broken)
    }
}

/// The invariants that may be the first to detect data lost by a member.
const DATA_LOSS_RULES: &[Invariant] = &[
    Invariant::Starts,
    Invariant::Runs,
    Invariant::Monotonic,
    Invariant::LogMatching,
    Invariant::CommittedStays,
    Invariant::OneLeader,
    Invariant::OneHistory,
    Invariant::OneState,
    Invariant::Agreement,
    Invariant::Linearizable,
    Invariant::Revisions,
];

/// The invariants that may be the first to detect a member that starts from a partially installed snapshot.
const PARTIAL_SNAPSHOT_RULES: &[Invariant] = &[Invariant::Starts, Invariant::OneState, Invariant::OneHistory];

/// The invariants that may be the first to detect a skipped watch event.
const SKIPPED_EVENT_RULES: &[Invariant] = &[Invariant::WatchGap, Invariant::WatchProgress];

/// Runs the randomized model-based test on an in-memory store, which delivers watch responses without delay.
fn exercise_store(seed: u64, store: Arc<dyn Store>) -> InvariantResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.map_err(|error| Invariant::Runs.violation(error.to_string()))?;
    runtime.block_on(async { exercise(seed, STEPS, &mut SingleStoreEnvironment(store)).await.map(drop) })
}
