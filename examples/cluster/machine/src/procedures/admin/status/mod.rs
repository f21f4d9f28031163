//! Implements `cluster status`, which reports the health of the machine and the cluster.

mod clocks;
mod kubelets;
mod machines;
mod report;
mod services;
mod store_files;
mod text;
mod tolerance;

use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

pub use kubelets::KubeletState;
pub use machines::MachineStatus;
pub use report::{BackupStatus, CertificateStatus, NodeCondition, ProcessState, ProcessStatus, StatusReport};
pub use store_files::StoreFilesStatus;
pub use text::format_table;

/// The output format of [`status_as`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatusFormat {
    /// Tables for people.
    #[default]
    Text,
    /// One JSON object.
    Json,
}

/// Prints the status of the process, the certificates, the last backup, the store and the nodes.
///
/// # Errors
/// After printing, returns an error that lists every fault found, each with its remedy.
pub async fn status_as(dir: &Path, format: StatusFormat) -> Result<(), Failure> {
    let report = StatusReport::gather_with_store_files(dir).await?;
    Progress::new().say(&match format {
        StatusFormat::Text => text::render(&report),
        StatusFormat::Json => serde_json::to_string_pretty(&report)?,
    });
    if report.healthy { Ok(()) } else { Err(text::errors(&report).into()) }
}

#[cfg(test)]
mod tests {
    use crate::config::MachineConfig;
    use crate::procedures::{admin, doctor};

    #[tokio::test]
    async fn status_of_empty_directory_fails_in_spawned_task() {
        fn require_send(_: impl Send) {}
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let machine = MachineConfig::new(dir.path());
        require_send(doctor::doctor_with(machine, Default::default()));
        let status = tokio::spawn(async move { admin::status_as(&path, Default::default()).await });
        assert!(status.await.unwrap().unwrap_err().to_string().contains("(ProcessStopped)"));
    }
}
