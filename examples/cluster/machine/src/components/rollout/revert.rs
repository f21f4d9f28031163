//! Reverts a setting with which the machine does not start, using only its own disk.

use std::path::Path;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::reach;

use crate::components::restart::RestartRequest;
use crate::state::rollout::{LocalRollout, Trial, describe};

/// The number of starts that a trial may take to become healthy.
const MAX_STARTS: u32 = 3;
/// How long a start with a trial may take before it counts as hung.
const START_TIMEOUT: Duration = Duration::from_secs(240);

/// Counts a start, and fails the trial of a stored rollout during which the process keeps dying.
pub(crate) fn count_start(dir: &Path) {
    let counted = LocalRollout::update(dir, |local| {
        let Some(trial) = &mut local.trial else { return };
        if !has_stored_rollout(trial) {
            return;
        }

        trial.starts = trial.starts.saturating_add(1);
        if trial.starts > MAX_STARTS {
            local.fail("the machine keeps restarting");
        }
    });

    if let Err(error) = counted {
        tracing::warn!(%error, "failed to record this start for the rollout");
    }
}

/// Returns a [`RestartRequest`] once a start with a trial has taken too long.
pub(crate) async fn when_start_hangs(dir: &Path) -> Failure {
    loop {
        tokio::time::sleep(START_TIMEOUT).await;

        // The origin stores its rollout only once its API server is up, so with peers a start that hangs before
        // that is reverted too. The only machine of a cluster commits its settings without a rollout.
        let needs_rollout = has_peers(dir) || is_in_rollout(dir);
        if needs_rollout && let Some(restart) = revert(dir, "the machine did not finish starting") {
            return restart;
        }
    }
}

/// Turns a failure during a rollout into a [`RestartRequest`]. Any other failure goes to the operator.
pub(crate) fn after_failure(dir: &Path, error: Failure) -> Failure {
    if error.is::<RestartRequest>() || !is_in_rollout(dir) {
        return error;
    }
    revert(dir, &reach::explained(&*error)).unwrap_or(error)
}

/// Fails a trial of settings, and returns the [`RestartRequest`] that reverts them.
pub(super) fn revert(dir: &Path, cause: &str) -> Option<Failure> {
    let values = LocalRollout::read(dir).trial_values().map(describe)?;
    if let Err(error) = LocalRollout::update(dir, |local| local.fail(cause)) {
        tracing::warn!(%error, "failed to record the failure of the changed settings");
    }

    // While the trial is still on disk, a restart would only apply the same settings again.
    if LocalRollout::read(dir).active_trial().is_some() {
        return None;
    }
    Some(RestartRequest::because(format!("reverting {values}: {cause}")))
}

fn is_in_rollout(dir: &Path) -> bool {
    LocalRollout::read(dir).active_trial().is_some_and(has_stored_rollout)
}

/// Whether the trial's rollout is stored in the cluster. Before that, the operator has just started this machine with
/// the change, and gets the error of a failed start instead of a revert.
fn has_stored_rollout(trial: &Trial) -> bool {
    trial.id.is_some()
}

/// Whether the cluster had more than one machine when this one last saw its Nodes.
fn has_peers(dir: &Path) -> bool {
    LocalRollout::read(dir).nodes.iter().filter(|node| node.is_machine).count() > 1
}
