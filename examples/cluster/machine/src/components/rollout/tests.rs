use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use super::verdict::{TrialClock, new_fault};
use super::{plan, revert};
use crate::components::health::Reason;
use crate::components::restart::RestartRequest;
use crate::state::rollout::TrialState::{self, Blocked, Failed, Healthy, Trying};
use crate::state::rollout::{Change, LocalRollout, NodeFacts, NodeReport, Rollout, Trial};

fn change(setting: &str) -> Change {
    Change::Settings([(setting.to_owned(), 1.into())].into())
}

fn node(name: &str, state: Option<TrialState>) -> NodeFacts {
    NodeFacts {
        name: name.into(),
        is_machine: true,
        is_ready: true,
        is_control_plane: name.starts_with("cp"),
        report: Some(NodeReport { trial: state.map(|state| ("id".into(), state)), ..NodeReport::default() }),
        ..NodeFacts::default()
    }
}

fn planned(setting: &str, nodes: &[NodeFacts]) -> Result<Rollout, String> {
    plan::settings("id".into(), change(setting), "cp2", nodes).map_err(|error| error.to_string())
}

#[test]
fn rollout_skips_dead_and_older_machines() {
    let dead = NodeFacts { is_ready: false, ..node("dead", None) };
    let older = NodeFacts { report: None, ..node("older", None) };
    let nodes = [node("a", None), node("cp1", None), node("cp2", None), dead, older];

    assert_eq!(planned("disable", &nodes).unwrap().batches, [["cp2"], ["cp1"], ["a"]]);
    assert_eq!(planned("pod-network", &nodes[..4]).unwrap().batches, [["cp2", "cp1", "a"]]);
    assert!(planned("pod-network", &nodes).unwrap_err().contains("older needs an upgrade"));
}

#[test]
fn rollout_advances_only_while_changed_machines_are_healthy() {
    let rollout = Rollout { step: 1, ..planned("disable", &[node("a", None), node("b", None)]).unwrap() };

    for (first, second, seconds, expected) in [
        (Healthy, Healthy, 0, "changing b"),
        (Healthy, Trying, 0, "wait"),
        (Trying, Healthy, 0, "wait"),
        (Healthy, Trying, 999, "node a did not return"),
        (Failed("late".into()), Healthy, 0, "node cp2: late"),
    ] {
        let nodes = [node("cp2", Some(first)), node("a", Some(second))];
        let next = plan::advance(&rollout, &nodes, Duration::from_secs(seconds));
        let text = next.map_or("wait".to_owned(), |next| next.to_string());
        assert!(text.ends_with(expected), "{text}");
    }
}

#[test]
fn rollout_expires_after_stall_or_restore() {
    let minute = |count| Timestamp::UNIX_EPOCH + SignedDuration::from_mins(count);
    let rollout = Rollout { updated: minute(10), ..planned("disable", &[]).unwrap() };

    for (restored, now, expected) in [(5, 20, false), (15, 20, true), (25, 20, false), (5, 120, true)] {
        let cause = plan::expiry(&rollout, Some(minute(restored)), minute(now));
        assert_eq!(cause.is_some(), expected, "restored at {restored}, now {now}");
    }
}

#[test]
fn rollout_excuses_machine_unless_setting_may_have_cut_it_off() {
    let is_skipped = |setting, second: &NodeFacts| {
        let rollout = Rollout { step: 1, ..planned(setting, &[node("a", None)]).unwrap() };
        let next = plan::advance(&rollout, std::slice::from_ref(second), Duration::ZERO);
        next.is_some_and(|next| next.skipped.contains("a"))
    };

    let dead = NodeFacts { is_ready: false, ..node("a", None) };
    assert!(is_skipped("disable", &dead) && !is_skipped("virtual-ip", &dead));
    assert!(is_skipped("disable", &node("a", Some(Blocked("disk full".into())))));
}

#[test]
fn trial_ignores_earlier_fault_and_fails_when_cut_off_later() {
    let local = LocalRollout { earlier_faults: ["DiskPressure".into()].into(), ..LocalRollout::default() };
    let start = Instant::now();
    let mut clock = TrialClock::new(start);

    for (seconds, reason, expected) in [
        (1, Reason::DiskPressure, Trying),
        (20, Reason::DiskPressure, Healthy),
        (40, Reason::VolumesFillDisk, Healthy),
        (60, Reason::ApiServerUnreachable, Trying),
        (200, Reason::ApiServerUnreachable, Failed("cause".into())),
    ] {
        let conditions = [reason.because("cause")];
        let now = start + Duration::from_secs(seconds);
        assert_eq!(clock.judge(&change("eviction-hard"), new_fault(&conditions, &local), now), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn trial_is_reverted_when_start_fails_hangs_or_repeats() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path();
    let trial = Trial { id: Some("id".into()), ..Trial::own(change("disable")) };
    let begin = || LocalRollout::update(dir, |local| local.trial = Some(trial.clone())).unwrap();

    begin();
    assert!(revert::after_failure(dir, "broken".into()).is::<RestartRequest>());
    assert!(!revert::after_failure(dir, "still broken".into()).is::<RestartRequest>());

    begin();
    revert::when_start_hangs(dir).await;
    begin();
    for _ in 0..4 {
        revert::count_start(dir);
    }

    let local = LocalRollout::read(dir);
    assert_eq!((local.trial_values(), local.rejected.len()), (None, 3));
}
