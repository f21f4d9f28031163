//! Shows a rollout's steps, and follows it to its end.
//!
//! The machines carry out a rollout by themselves. A command only polls the record, and writes to it in one case: to
//! stop a rollout that no control plane is left to stop.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::components::rollout::api::RolloutApi;
use crate::components::rollout::plan::REPORT_DELAY;
use crate::procedures::report::Reporter;
use crate::state::rollout::{Change, Phase, Rollout};

/// The time between two reads of a rollout's state.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a rollout was not followed to its completion.
#[derive(Debug, thiserror::Error)]
pub(super) enum FollowError {
    /// The rollout has stopped. The message tells the operator how to go on or back.
    #[error("{rollout}\n{}", recovery_advice(.rollout))]
    Stopped { rollout: Box<Rollout> },
    #[error("the record of the rollout is deleted or malformed")]
    RecordLost,
}

/// Describes the steps of a rollout, one line for each.
pub(super) fn steps(rollout: &Rollout) -> Vec<String> {
    let target = match &rollout.change {
        Change::Binary { build, .. } => build.clone(),
        Change::Settings(_) => rollout.change.to_string(),
    };

    let mut steps = Vec::new();
    for node in &rollout.skipped {
        steps.push(format!("skip {node}"));
    }
    for batch in &rollout.batches {
        steps.push(format!("restart {} with {target}, and wait for good health", batch.join(", ")));
    }
    steps
}

/// Reports each step of a rollout until it is complete.
pub(super) async fn follow(
    api: &RolloutApi,
    mut rollout: Rollout,
    reporter: &Reporter,
) -> Result<(), FollowError> {
    while rollout.is_running() {
        reporter.say(&rollout.to_string());
        let _activity = reporter.activity(format!("waiting for {}", rollout.current().join(", ")));
        rollout = wait_for_next_step(api, &rollout).await?;
    }

    if let Phase::Stopped(_) = rollout.phase {
        return Err(FollowError::Stopped { rollout: Box::new(rollout) });
    }
    reporter.say(&rollout.to_string());
    Ok(())
}

/// Waits until the rollout leaves the step that `last` is at. If that takes too long, stops the rollout.
async fn wait_for_next_step(api: &RolloutApi, last: &Rollout) -> Result<Rollout, FollowError> {
    // The control plane stops the rollout sooner, unless its only machine is the one that failed.
    let deadline = Instant::now() + last.change.timeout() + 2 * REPORT_DELAY;

    loop {
        sleep(POLL_INTERVAL).await;
        let is_overdue = Instant::now() > deadline;

        let stored = match api.read().await {
            Ok(stored) => stored,
            Err(_) if is_overdue => return Ok(timed_out(last)),
            Err(error) => {
                tracing::debug!(%error, "failed to read the rollout, which may be restarting this API server");
                continue;
            }
        };
        let Some(latest) = &stored.rollout else { return Err(FollowError::RecordLost) };
        if !is_at_same_step(latest, last) {
            return Ok(latest.clone());
        }
        if !is_overdue {
            continue;
        }

        match api.replace(&stored, timed_out(last)).await {
            Ok(true) => return Ok(timed_out(last)),
            Ok(false) => {
                tracing::debug!("the rollout changed before it could be stopped, so it is read again")
            }
            Err(error) => {
                tracing::debug!(%error, "failed to record that the rollout has stopped");
                return Ok(timed_out(last));
            }
        }
    }
}

/// Returns whether two records show the same progress of the same change. Other fields, such as the time of the last
/// update, do not count: they must not extend a step's deadline.
fn is_at_same_step(a: &Rollout, b: &Rollout) -> bool {
    a.change == b.change && a.phase == b.phase && a.batches == b.batches && a.step == b.step
}

/// Returns the rollout as stopped, because the nodes of its current step did not return in time.
fn timed_out(rollout: &Rollout) -> Rollout {
    rollout.stopped(format!("node {} did not return", rollout.current().join(", ")))
}

/// Tells the operator how to continue or to revert a stopped rollout.
fn recovery_advice(rollout: &Rollout) -> String {
    let origin = &rollout.origin;
    let Change::Binary { backup, .. } = &rollout.change else {
        return format!(
            "All machines return to the previous settings. On {origin}, correct the value and restart, or remove the \
             cause and run `cluster rollout --retry`."
        );
    };

    let reached: Vec<_> = rollout.done().chain(rollout.current()).map(String::as_str).collect();
    let reached = reached.join(", ");
    format!(
        "No data was rolled back. See `journalctl -u cluster` on that machine.\n\
         To go on: remove the cause, start `cluster` there, and run `cluster upgrade` again.\n\
         To go back: install the previous binary on every machine, and restart `cluster` on {reached}.\n\
         Only if it refuses the data: run `cluster restore {backup}` with it on {origin}, which loses later writes."
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use jiff::Timestamp;

    use super::*;

    fn upgrade() -> Rollout {
        Rollout {
            id: "1".into(),
            change: Change::Binary { build: "2".into(), backup: "before".into(), timeout_seconds: 600 },
            origin: "a".into(),
            batches: vec![vec!["a".into()], vec!["b".into(), "c".into()]],
            step: 0,
            skipped: BTreeSet::new(),
            guards_quorum: false,
            phase: Phase::Running,
            updated: Timestamp::UNIX_EPOCH,
        }
    }

    #[test]
    fn rollout_leaves_step_by_advancing_or_stopping() {
        let last = upgrade();
        assert!(is_at_same_step(&Rollout { updated: Timestamp::MAX, ..upgrade() }, &last));
        assert!(!is_at_same_step(&Rollout { step: 1, ..upgrade() }, &last));
        assert!(!is_at_same_step(&timed_out(&last), &last));
    }

    #[test]
    fn stopped_rollout_error_names_cause_and_backup() {
        let message = FollowError::Stopped { rollout: Box::new(timed_out(&upgrade())) }.to_string();
        let first_line = "upgrade to 2: stopped after 0 of 3 machines: node a did not return\n";
        assert!(message.starts_with(first_line), "{message}");
        assert!(message.contains("`cluster restore before`"), "{message}");
    }
}
