//! Shows a rollout's steps and its progress.

use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Refusal;
use tokio::time::{Instant, sleep};

use crate::components::admin_client::admin_client;
use crate::components::health::observe::is_control_plane;
use crate::components::rollout::api::RolloutApi;
use crate::components::rollout::plan::REPORT_DELAY;
use crate::procedures::report::Reporter;
use crate::state::rollout::{Change, LocalRollout, Phase, Rollout};

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns how long a command waits for this machine's API server, which a rollout may be restarting.
pub(super) fn connect_timeout(dir: &Path) -> Duration {
    let restart = LocalRollout::read(dir).trial.map(|trial| trial.change.timeout());
    restart.unwrap_or_default().max(CONNECT_TIMEOUT)
}

pub(super) async fn connect(dir: &Path) -> Result<RolloutApi, Failure> {
    if !is_control_plane(dir) {
        let advice = "this machine has no control plane: run this on a control plane node";
        return Err(Refusal::Final(advice.into()).into());
    }
    Ok(RolloutApi(admin_client(dir).await?))
}

pub(super) fn steps(rollout: &Rollout) -> Vec<String> {
    let target = match &rollout.change {
        Change::Binary { build, .. } => build.clone(),
        settings @ Change::Settings(_) => settings.to_string(),
    };

    let mut steps: Vec<_> = rollout.skipped.iter().map(|node| format!("skip {node}")).collect();
    for batch in &rollout.batches {
        steps.push(format!("restart {} with {target}, and wait for good health", batch.join(", ")));
    }
    steps
}

/// Shows each step until the rollout ends. If it stops, the error describes the way back.
pub(super) async fn follow(
    api: &RolloutApi,
    mut rollout: Rollout,
    reporter: &Reporter,
) -> Result<(), Failure> {
    loop {
        if let Phase::Stopped(_) = rollout.phase {
            return Err(format!("{rollout}\n{}", recovery_advice(&rollout)).into());
        }

        reporter.say(&rollout.to_string());
        if !rollout.is_running() {
            return Ok(());
        }

        let _activity = reporter.activity(format!("waiting for {}", rollout.current().join(", ")));
        rollout = next_state(api, &rollout).await?;
    }
}

/// Waits until the rollout has a new line to show. If the current step takes too long, stops the rollout.
async fn next_state(api: &RolloutApi, last: &Rollout) -> Result<Rollout, Failure> {
    // The control plane stops the rollout sooner, unless its only machine is the one that failed.
    let deadline = Instant::now() + last.change.timeout() + 2 * REPORT_DELAY;
    let stopped = last.stopped(format!("node {} did not return", last.current().join(", ")));
    let last_line = last.to_string();

    loop {
        sleep(POLL_INTERVAL).await;
        let is_late = Instant::now() > deadline;
        let stored = match api.read().await {
            Ok(stored) => stored,
            Err(_) if is_late => return Ok(stopped),
            // The rollout may be restarting this machine's API server.
            Err(_) => continue,
        };

        let rollout = stored.rollout.clone().ok_or("the record of the rollout is deleted or malformed")?;
        if rollout.to_string() != last_line {
            return Ok(rollout);
        }
        if !is_late {
            continue;
        }

        match api.replace(&stored, stopped.clone()).await {
            Ok(true) => return Ok(stopped),
            // The record has changed in the meantime, so the next round reads it again.
            Ok(false) => {}
            Err(error) => {
                tracing::debug!(%error, "failed to record that the rollout has stopped");
                return Ok(stopped);
            }
        }
    }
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
    use super::*;
    use crate::state::rollout::Trial;

    #[test]
    fn rollout_commands_wait_as_long_as_machine_may_restart() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(connect_timeout(dir.path()), CONNECT_TIMEOUT);

        let change = Change::Binary { build: "2".into(), backup: String::new(), timeout_seconds: 600 };
        LocalRollout::update(dir.path(), |local| local.trial = Some(Trial::own(change))).unwrap();
        assert_eq!(connect_timeout(dir.path()), Duration::from_secs(600));
    }
}
