//! `cluster restore --namespace`, which brings one namespace back into the running cluster.

use std::path::PathBuf;
use std::sync::Once;

use kube_cluster_backup::{Error, NamespaceRestoreProgress, NamespaceRestoreReport};
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::ClusterAdminAccess;
use kube_cluster_machine::internal::NamespaceSource;
use kube_cluster_programs::progress::Progress;

pub(super) struct NamespaceCommand {
    pub(super) source: NamespaceSource,
    pub(super) name: String,
    pub(super) new_name: Option<String>,
    pub(super) kubeconfig: Option<PathBuf>,
    pub(super) dry_run: bool,
}

impl NamespaceCommand {
    /// Prints the report, and then fails if something could not be restored.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let report = self.restore().await?;
        Progress::new().say(&report.to_string());
        if report.failures.is_empty() {
            return Ok(());
        }

        let verb = if report.dry_run { "would not be" } else { "could not be" };
        Err(format!("these {verb} restored:\n  {}", report.failures.join("\n  ")).into())
    }

    async fn restore(self) -> Result<NamespaceRestoreReport, Failure> {
        let Self { source, name, new_name, kubeconfig, dry_run } = self;
        let mut restore =
            ClusterAdminAccess::new(source.data_dir.clone(), kubeconfig).namespace_restore().await?;
        restore.name = new_name;
        restore.dry_run = dry_run;

        let progress = Progress::new();
        let contents = source.read(&name).await?;
        if let Some(time) = contents.saved_at {
            progress.say(&format!("the namespace {name} was saved at {time:.0}"));
        }

        // A script sees no activity line, so the first wait is also printed.
        let activity = progress.activity(format!("restoring {name}"));
        let first_wait = Once::new();
        let show = |step: NamespaceRestoreProgress<'_>| match step {
            NamespaceRestoreProgress::Waiting { deleting } => {
                let line = format!("waiting until {deleting} is deleted");
                first_wait.call_once(|| progress.say(&line));
                activity.set_detail(line);
            }
            NamespaceRestoreProgress::Restoring { done, total } => {
                activity.set_detail(format!("{done} of {total} objects"));
            }
            _ => {}
        };

        match restore.run(&contents, &show).await {
            Err(error @ Error::Api(_)) => {
                Err(format!("{error}\nthe restore is incomplete: check that the cluster runs, and repeat it")
                    .into())
            }
            result => Ok(result?),
        }
    }
}
