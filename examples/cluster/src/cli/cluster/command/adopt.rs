//! The `cluster adopt` subcommand, which makes a machine follow another cluster.

use clap::Args;
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin;
use kube_cluster_programs::progress::Progress;

use super::DataDirFlag;

#[derive(Args, Debug)]
pub(super) struct AdoptCommand {
    /// The cluster's ID, as `cluster status` prints it, or `any` for the next cluster that answers.
    #[arg(value_name = "ID")]
    id: String,
    #[command(flatten)]
    dir: DataDirFlag,
}

impl AdoptCommand {
    pub(super) fn run(self) -> Result<(), Failure> {
        let id = if self.id == "any" { None } else { Some(self.id.as_str()) };
        admin::adopt_cluster(&self.dir.data_dir, id)?;

        Progress::new()
            .say("adopted: the node removes the pods that this cluster does not know, and keeps its volumes");
        Ok(())
    }
}
