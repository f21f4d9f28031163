//! The `cluster volume` subcommands.

mod trash;

use clap::{Args, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::{ClusterAdminAccess, VolumeInfo};
use kube_cluster_machine::internal::{VolumeMove, VolumeSelection};
use kube_cluster_programs::progress::Progress;

use super::token::AdminFlags;

#[derive(Subcommand, Debug)]
pub(super) enum VolumeCommand {
    /// List the PersistentVolumes, and where their data is.
    List(ListFlags),
    /// Bring back a deleted volume, with its claim.
    Restore(trash::RestoreFlags),
    /// Erase deleted volumes now, instead of after three days.
    Purge(trash::PurgeFlags),
    /// Point local volumes at a copy of their data that you have put on a node. Copies and deletes no data.
    Move(MoveFlags),
}

#[derive(Args, Debug)]
pub(super) struct ListFlags {
    /// List the deleted volumes that can be restored instead.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

#[derive(Args, Debug)]
pub(super) struct MoveFlags {
    /// The names of the PersistentVolumes.
    #[arg(value_name = "VOLUME", required_unless_present = "from")]
    volumes: Vec<String>,
    /// Move all local volumes of this node, which need not exist any more.
    #[arg(long, conflicts_with = "volumes", value_name = "NODE")]
    from: Option<String>,
    /// The node that has the data in its --local-storage-path.
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Run the checks and print the steps without applying them.
    #[arg(long)]
    dry_run: bool,
    /// Move a volume even if its copy is an empty directory, or a disk image that is too small.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

impl VolumeCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let output = match self {
            Self::List(ListFlags { deleted: true, admin }) => return trash::list(&admin.into()).await,
            Self::Restore(flags) => return flags.run().await,
            Self::Purge(flags) => return flags.run().await,
            Self::List(ListFlags { deleted: false, admin }) => {
                let volumes = ClusterAdminAccess::from(admin).volumes().await?;
                VolumeInfo::table(&volumes)
            }
            Self::Move(flags) => flags.run().await?,
        };

        Progress::new().say(&output);
        Ok(())
    }
}

impl MoveFlags {
    /// Moves the volumes, and returns the text to print.
    async fn run(self) -> Result<String, Failure> {
        let selection = match self.from {
            Some(node) => VolumeSelection::OfNode(node),
            None => VolumeSelection::Named(self.volumes),
        };
        let mut request = VolumeMove::new(selection, self.to);
        request.dry_run = self.dry_run;
        request.force = self.force;

        let report = request.execute(&self.admin.into()).await?;
        if self.dry_run && !report.steps.is_empty() {
            Ok(format!("dry run: nothing was changed; the steps would be\n  {}", report.steps.join("\n  ")))
        } else if report.notes.is_empty() {
            Ok(format!("the volumes are on {} already", request.to))
        } else {
            Ok(report.notes.join("\n"))
        }
    }
}
