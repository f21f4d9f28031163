//! Stops a container within its grace period: first its preStop hook, then its stop signal.

use std::time::Duration;

use tokio::time::Instant;

use super::probe::ProbeTarget;
use crate::{Error, Result, state::metrics::KubeletMetrics};

/// The time that a container gets after its stop signal, even if its hook has used up the grace period.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// Runs the preStop hook, if there is one, for at most `grace`. Returns a warning if HTTPS fell back to HTTP.
pub(crate) async fn run_pre_stop_hook(target: &ProbeTarget, grace: Duration) -> Result<Option<String>> {
    let hook = target.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    let Some(hook) = hook else { return Ok(None) };
    if grace.is_zero() {
        return Ok(None);
    }

    match target.run_handler(hook, grace).await {
        // A sleep or a request that outlasts the grace period has not failed.
        Err(Error::Deadline(_)) => Ok(None),
        outcome => outcome,
    }
}

/// Sends the stop signal, and kills the container at the end of the grace period that began at `start`.
pub(crate) async fn signal(
    target: &ProbeTarget,
    start: Instant,
    grace: Duration,
    metrics: &KubeletMetrics,
) -> Result<()> {
    let remaining = grace.saturating_sub(start.elapsed()).max(MIN_GRACE_PERIOD.min(grace));
    let signal = target.container.lifecycle.as_ref().and_then(|lifecycle| lifecycle.stop_signal.as_deref());

    let stopping = target.runtime.stop_container(&target.id, remaining, signal);
    match metrics.instrument_operation("stop_container", stopping).await {
        Err(Error::NotFound { .. }) => Ok(()),
        other => other,
    }
}
