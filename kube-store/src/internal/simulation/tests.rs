//! Runs the Raft simulation, and tests that it detects injected bugs.

use std::assert_matches;

use test_support::sweep_size;
use tokio::time::Instant;

use super::disk::SimDisk;
use super::event_loop::has_majorities;
use super::scenario::{InjectedBug, Scenario};
use super::{InstallStep, Mutation, OperationMix, Report, Settings, run};
use crate::raft::core::RaftCore;
use crate::raft::{RaftCommand, RaftConfig};
use crate::{Error, TxnRequest};

/// The number of seeds within which every injected bug must be detected.
const MAX_SEEDS: u64 = 1000;

#[test]
fn raft_simulation_upholds_invariants_across_seeds() {
    let mut sum = Report::default();
    let mut stuck = 0;
    let seeds: usize = sweep_size(40, 200);
    for seed in 0..seeds as u64 {
        let report = run(seed, &Settings::default())
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation}\n{}", violation.trace.join("\n")));
        sum.answered += report.answered;
        sum.leaders += report.leaders;
        sum.crashes += report.crashes;
        sum.snapshots += report.snapshots;
        sum.changes += report.changes;
        stuck += usize::from(report.stuck);
    }
    // Make sure that the runs covered enough of each kind of event.
    assert!(
        sum.answered > 50 * seeds && sum.leaders > 5 * seeds / 2 && sum.crashes > 5 * seeds / 2,
        "{sum:?}"
    );
    assert!(sum.snapshots > seeds / 4 && sum.changes > seeds / 4, "{sum:?}");
    // A group without a quorum skips the convergence check, so that must be rare.
    assert!(stuck <= 4, "{stuck} groups were left without a majority");
}

#[test]
fn raft_simulation_upholds_invariants_with_five_members() {
    for seed in 0..sweep_size(4, 20) {
        let violation = run(seed, &Settings { members: 5, ..Settings::default() }).err();
        assert!(violation.is_none(), "seed {seed}: {violation:?}");
    }
}

#[test]
fn raft_simulation_upholds_invariants_with_lease_reads() {
    for seed in 0..sweep_size(20, 150) {
        let settings = Settings { lease_reads: true, ..Settings::default() };
        let violation = run(seed, &settings).err();
        assert!(violation.is_none(), "seed {seed}: {violation:?}");
    }
}

/// Members, including replacement members, crash in every phase of a snapshot install.
#[test]
fn raft_simulation_upholds_invariants_with_interrupted_snapshots() {
    let mut sum = Report::default();
    for seed in 0..220 {
        let settings = Settings { interrupt_snapshots: true, ..Settings::default() };
        let report = run(seed, &settings)
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation}\n{}", violation.trace.join("\n")));
        for (step, count) in report.interrupted {
            *sum.interrupted.entry(step).or_default() += count;
        }
        sum.interrupted_joins += report.interrupted_joins;
        sum.snapshots += report.snapshots;
    }
    for step in InstallStep::ALL {
        assert!(sum.interrupted.get(&step).is_some_and(|count| *count > 5), "{step:?}: {sum:?}");
    }
    assert!(sum.interrupted_joins > 20 && sum.snapshots > 100, "{sum:?}");
}

/// The remaining member of a two-member group learns of the leader's removal despite heavy message loss.
#[test]
fn two_member_group_survives_leader_removal() {
    let mut changes = 0;
    let seeds: usize = sweep_size(20, 100);
    for seed in 0..seeds as u64 {
        let settings = Settings { members: 2, removes_leaders: true, ..Settings::default() };
        let report = run(seed, &settings)
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation}\n{}", violation.trace.join("\n")));
        changes += report.changes;
    }
    assert!(changes > 3 * seeds, "{changes} members came and went");
}

#[test]
fn raft_simulation_is_deterministic_per_seed() {
    for seed in [1, 2, 3] {
        let once = run(seed, &Settings::default()).unwrap();
        assert_eq!(once, run(seed, &Settings::default()).unwrap());
    }
}

/// Each injected bug is detected by an expected invariant, and the same seed passes without the bug.
#[test]
fn injected_bugs_are_detected_by_expected_invariants() {
    for scenario in Scenario::ALL.iter().step_by(sweep_size(4, 1)) {
        let Some((seed, broken)) = scenario.first_seen(0..MAX_SEEDS) else {
            panic!("{scenario:?} was not seen within {MAX_SEEDS} seeds");
        };
        assert!(scenario.seen_by.contains(&broken.rule), "{}: seed {seed}: {broken}", scenario.name);
        assert_eq!(scenario.run_honest(seed), Ok(()), "{}", scenario.name);
    }
}

#[test]
fn every_injectable_raft_bug_has_scenario() {
    let planted: Vec<InjectedBug> = Scenario::ALL.iter().map(|scenario| scenario.planted).collect();
    for mutation in Mutation::ALL {
        assert!(planted.contains(&InjectedBug::Group(mutation)), "{mutation:?}");
    }
}

/// Regression test: a lease expiry proposed during a leadership transfer to a partitioned member must be retried.
#[test]
fn lease_expiry_is_retried_after_failed_leader_transfer() {
    let violation = run(628, &Settings { variety: OperationMix::Narrow, ..Settings::default() }).err();
    assert!(violation.is_none(), "{violation:?}");
}

/// During joint consensus, the outgoing voters need a majority too. The case without members 3 and 4 occurs
/// in one seed of 240,000: one member is removed and stops, and another loses its disk, before the rest learn
/// that joint consensus has ended.
#[test]
fn joint_consensus_requires_majority_of_outgoing_voters() {
    for (voters, leaving, lost, has) in [
        (&[1, 2, 3][..], &[][..], &[3][..], true),
        (&[1, 2, 3], &[], &[2, 3], false),
        (&[1, 2], &[], &[2], false),
        (&[1, 2, 3, 5], &[1, 2, 3, 4], &[4], true),
        (&[1, 2, 3, 5], &[1, 2, 3, 4], &[3, 4], false),
        (&[1, 2, 3, 5], &[1, 2, 3, 4], &[3, 5], false),
    ] {
        let found = has_majorities(voters, leaving, |id| !lost.contains(id));
        assert_eq!(found, has, "{voters:?} after {leaving:?} without {lost:?}");
    }
}

/// Regression test: the simulation must not assume that the disk writes of a snapshot install persist the
/// latest Raft term.
#[test]
fn raft_simulation_does_not_assume_snapshot_install_persists_term() {
    let violation = run(3_009_063, &Settings::default()).err();
    assert!(violation.is_none(), "{violation:?}");
}

#[test]
fn undecodable_proposal_fails_with_the_decoders_error() {
    let now = Instant::now();
    let (mut core, mut state) =
        RaftCore::load(&SimDisk::default(), RaftConfig::member(1, 1), 1, now).unwrap();

    // The decoder has a nesting limit, and the encoder has none.
    let mut txn = TxnRequest::default();
    for _ in 0..40 {
        txn = TxnRequest::of([txn.into()]);
    }
    core.propose(1, &RaftCommand::Txn(txn), &mut state, now);

    let actions = core.poll(&mut state, now).unwrap().unwrap();
    assert_matches!(actions.results.as_slice(), [(1, Err(Error::Corrupt { .. }))]);
}
