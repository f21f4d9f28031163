//! Implements `cluster status`, which reports the health of the machine and the cluster.

mod clocks;
mod kubelets;
mod machines;
mod report;
mod services;
mod store_files;
mod text;
mod tolerance;
mod volumes;

use kubelets::KubeletState;
pub use machines::MachineStatus;
use report::{BackupStatus, CertificateStatus, ProcessState, ProcessStatus};
pub use report::{NodeCondition, StatusReport};
use store_files::StoreFilesStatus;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn status_of_empty_directory_reports_stopped_process() {
        let dir = tempfile::tempdir().unwrap();
        let report = StatusReport::read(dir.path()).await.unwrap();

        assert!(!report.healthy);
        assert!(report.faults().contains("(ProcessStopped)"));
    }
}
