//! `cluster leave`: takes a machine out of its cluster.

mod executor;
mod files;
mod observe;
mod plan;
#[cfg(test)]
mod tests;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

use super::plan::execute;
use crate::join::Records;
use executor::Executor;

/// Takes a machine out of its cluster: drains and deletes its Node, removes its etcd member, and undoes the changes to the host.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Leave {
    /// The machine's data directory.
    pub data_dir: std::path::PathBuf,
    /// How long to wait for the drain, in seconds.
    pub timeout: u64,
    /// Leave even if the drain fails or the cluster is unreachable.
    pub force: bool,
    /// Only check, and print the steps.
    pub dry_run: bool,
}

impl Leave {
    /// Runs the procedure.
    ///
    /// # Errors
    /// If the machine has joined no cluster; without `force`, if the cluster is unreachable or etcd would lose its quorum.
    pub async fn run(self) -> Result<(), Failure> {
        self.run_with(async || Ok(())).await
    }

    /// As [`run`](Self::run), for a machine that a service manager starts. `remove_service` is called while the data directory still
    /// refuses to start: a service that outlived that would found a new cluster in it.
    ///
    /// # Errors
    /// As `run`, and those of `remove_service`.
    pub async fn run_with(
        self,
        remove_service: impl AsyncFn() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let records = Records::read(&self.data_dir)?;
        let facts = observe::observe(&self, &records).await;
        let steps = plan::plan(&facts)?;
        let mut executor = Executor::new(&self, &records, &facts, remove_service)?;
        execute(steps, self.dry_run, async |step| executor.apply(step).await).await?;
        if !self.dry_run {
            Progress::new().say(&format!("{} has left {}", facts.node, executor.server()));
        }
        Ok(())
    }
}
