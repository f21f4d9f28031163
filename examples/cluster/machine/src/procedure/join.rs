//! `cluster join`, up to the start of the machine's components.

mod executor;
mod observe;
mod plan;
#[cfg(test)]
mod tests;

use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir::StateDir;

use super::plan::execute;
use crate::join::Joined;
use crate::{JoinRequest, MachineConfig};
use executor::Executor;
use plan::Step;

/// What is left to do after the procedure.
pub(crate) enum Next {
    /// It was a dry run.
    Nothing,
    StartOwnCluster,
    StartNode {
        joined: Box<Joined>,
        lock: StateDir,
    },
}

pub(crate) async fn run(machine: &MachineConfig, request: &JoinRequest) -> Result<Next, Failure> {
    let (facts, enrollment) = observe::observe(machine, request).await?;
    let steps = plan::plan(&facts)?;
    if request.dry_run {
        return execute(steps, true, async |_| Ok(())).await.map(|()| Next::Nothing);
    }
    let Some(enrollment) = enrollment.filter(|_| steps != [Step::StartOwnCluster]) else {
        return Ok(Next::StartOwnCluster);
    };
    let lock = StateDir::open(&machine.data_dir)?;
    let executor = Executor { machine, request, enrollment };
    execute(steps, false, async |step| executor.apply(step).await).await?;
    Ok(Next::StartNode { joined: Box::new(executor.enrollment.joined), lock })
}
