//! Runs `cluster join` up to the point where the machine's components start.

mod executor;
mod observe;
mod plan;
#[cfg(test)]
mod tests;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;

use crate::config::{JoinRequest, MachineConfig};
use crate::procedures::report::Reporter;
use crate::state::joined::JoinRecord;
use executor::JoinExecutor;
use plan::JoinStep;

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

pub(crate) async fn run(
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

    let Some(enrollment) = enrollment.filter(|_| steps != [JoinStep::StartOwnCluster]) else {
        return Ok(JoinOutcome::StartOwnCluster);
    };

    let lock = DataDir::inspect(&machine.data_dir)?.open()?;
    let executor = JoinExecutor { machine, request, enrollment };
    for (step, _activity) in reporter.steps(steps, false) {
        executor.apply(step, reporter).await?;
    }

    Ok(JoinOutcome::StartNode { joined: Box::new(executor.enrollment.joined), lock })
}
