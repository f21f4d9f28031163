//! Runs `cluster join` up to the point where the machine's components start.

mod executor;
mod observe;
mod plan;
mod rejoin;
#[cfg(test)]
mod tests;

use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::failure::Error;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use tokio::time::{Instant, sleep};

use crate::components::bootstrap::discover;
use crate::config::{JoinRequest, MachineConfig};
use crate::host::copied_mounts;
use crate::procedures::report::Reporter;
use crate::state::joined::JoinRecord;
use executor::JoinExecutor;
use plan::JoinStep;

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The action that the caller takes after the join procedure.
pub(crate) enum JoinOutcome {
    /// Nothing to start, because this was a dry run.
    Nothing,
    StartOwnCluster,
    StartNode {
        joined: Box<JoinRecord>,
        lock: StateDir,
    },
}

/// Joins the cluster, and waits for it as long as the request allows.
pub(crate) async fn run(
    machine: &MachineConfig,
    request: &JoinRequest,
    progress: &Progress,
) -> Result<JoinOutcome, Failure> {
    let has_valid_address = request.address.as_deref().is_some_and(|address| discover::url(address).is_ok());
    let wait = if has_valid_address && !request.dry_run { request.wait } else { Duration::ZERO };
    let started = Instant::now();
    let mut last_cause = String::new();

    loop {
        let cause = match attempt(machine, request, progress).await {
            Err(error) if is_retryable(&error) && started.elapsed() < wait => error.to_string(),
            outcome => return outcome,
        };

        if cause != last_cause {
            progress.say(&format!("waiting for the cluster: {cause}"));
            last_cause = cause;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// A failed exchange with the cluster, which a join repeats while it waits.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct ExchangeError(Failure);

/// Returns whether an exchange with the cluster failed. Refusals and errors in the configuration are final.
fn is_retryable(error: &Failure) -> bool {
    error.downcast_ref::<Error>().is_some_and(|error| error.get_ref().is::<ExchangeError>())
}

async fn attempt(
    machine: &MachineConfig,
    request: &JoinRequest,
    progress: &Progress,
) -> Result<JoinOutcome, Failure> {
    let reporter = &Reporter::new(progress.clone());
    let (facts, enrollment) = observe::observe(machine, request).await?;
    let steps = plan::plan(&facts)?;

    if request.dry_run {
        reporter.show_dry_run(&steps);
        return Ok(JoinOutcome::Nothing);
    }

    let enrollment = match enrollment {
        Some(enrollment) if steps != [JoinStep::StartOwnCluster] => enrollment,
        // A backup was restored here, so the machine has nothing to join.
        _ => return Ok(JoinOutcome::StartOwnCluster),
    };

    copied_mounts::clear(&machine.data_dir);
    let lock = DataDir::inspect(&machine.data_dir)?.open()?;
    let executor = JoinExecutor { machine, request, enrollment };
    for (step, _activity) in reporter.steps(steps, request.dry_run) {
        executor.apply(step, reporter).await?;
    }

    Ok(JoinOutcome::StartNode { joined: Box::new(executor.enrollment.joined), lock })
}
