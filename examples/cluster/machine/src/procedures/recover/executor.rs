//! Executes the steps of a recovery. Each step is idempotent.

use std::net::SocketAddr;
use std::path::PathBuf;

use jiff::Timestamp;
use kube_cluster_backup::BackupReason;
use kube_cluster_backup::internal::revision_bump;
use kube_cluster_compose::Failure;
use kube_store::raft::force_new_cluster;

use super::plan::RecoverStep;
use crate::components::bootstrap::epochs;
use crate::components::certificates::renew_kubeconfigs;
use crate::components::ha::retry;
use crate::components::maintenance::backups;
use crate::components::{admin_client, static_pods};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;
use crate::procedures::report::Reporter;
use crate::resolve::specs::CertificatesSpec;
use crate::state::membership::ControlPlaneMembership;
use crate::state::{fence, store};

pub(super) struct RecoverExecutor {
    machine: MachineConfig,
}

impl RecoverExecutor {
    pub(super) fn new(machine: MachineConfig) -> Self {
        Self { machine }
    }

    pub(super) async fn apply(&self, step: RecoverStep, reporter: &Reporter) -> Result<(), Failure> {
        let machine = &self.machine;
        let dir = &self.machine.data_dir;

        match step {
            RecoverStep::StopEtcd => stop_static_pods(machine, &["etcd"]).await?,
            RecoverStep::RemoveEtcdManifest => {
                let [manifest, aside] = manifest_paths(machine, "etcd");
                manifest.exists().then(|| std::fs::rename(&manifest, aside)).transpose()?;
                drop(retry(|| store::open(dir)).await?);
            }
            RecoverStep::BackUp => {
                let (_, file) = backups::take(
                    dir,
                    &machine.maintenance,
                    BackupReason::Recovery,
                    None,
                    &reporter.progress,
                )
                .await?;
                reporter.say(&format!("{} is written and verified", file.display()));
            }
            RecoverStep::AdvanceEpoch => _ = fence::advance(dir, Timestamp::now())?,
            RecoverStep::ForceNewCluster(_) => self.force_new_cluster(reporter).await?,
            RecoverStep::ReissueCertificate => self.reissue_certificate().await?,
            RecoverStep::RenewKubeconfigs => {
                renew_kubeconfigs(&CertificatesSpec::detect(machine))?;
                reporter.say(
                    "hand out admin.kubeconfig again: earlier copies would also trust the removed machines",
                );
            }
            RecoverStep::RestoreEtcdManifest => restore_manifest(machine, "etcd")?,
            RecoverStep::WaitForApiServer => {
                retry(|| async {
                    Ok(admin_client::admin_client(dir)
                        .await?
                        .request_text(admin_client::readyz_request()?)
                        .await?)
                })
                .await?;
                reporter.say("the API server is ready");
            }
        }
        Ok(())
    }

    /// Restores etcd's manifest so that a running kubelet restarts etcd. Does nothing if the store was
    /// recovered but the API server's certificate still lacks the new name that keeps old nodes out.
    pub(super) fn restart_etcd_after_failure(&self) {
        let dir = &self.machine.data_dir;
        if fence::epoch_in_certificate(dir) == fence::read_epochs(dir).unwrap_or_default().pop()
            && let Err(error) = restore_manifest(&self.machine, "etcd")
        {
            tracing::warn!(%error, "failed to put etcd's manifest back");
        }
    }

    async fn force_new_cluster(&self, reporter: &Reporter) -> Result<(), Failure> {
        let dir = &self.machine.data_dir;
        let mut membership =
            ControlPlaneMembership::read(dir)?.ok_or("the machine has left the control plane")?;

        let mut engine = retry(|| store::open(dir)).await?;
        let increment = |current| revision_bump(current, Timestamp::now());
        let removed = force_new_cluster(&mut engine, Some(&increment))?;

        membership.sponsor = None;
        membership.write(dir)?;
        let names = Vec::from_iter(removed.into_iter().map(|member| member.name)).join(" ");
        reporter.say(&format!("{} is now the only etcd member; removed: {names}", membership.node));
        Ok(())
    }

    /// Reissues the API server's certificate with the SAN that fences off the old control plane nodes, and
    /// waits for a running API server to reload it, so that no worker sees the recovered cluster without that
    /// SAN.
    async fn reissue_certificate(&self) -> Result<(), Failure> {
        let dir = &self.machine.data_dir;
        fence::reissue(dir)?;

        let address =
            SocketAddr::from(([127, 0, 0, 1], self.machine.control_plane.secure_port())).to_string();
        let ca = std::fs::read_to_string(dir.join("pki/ca.crt"))?;
        retry(|| async {
            match epochs::fetch_epochs(&address, &ca).await {
                Ok(epochs) if epochs.last().copied() != fence::epoch_in_certificate(dir) => {
                    Err("the API server does not reload its certificate".into())
                }
                _ => Ok(()),
            }
        })
        .await
    }
}

/// Stops these components' static pods while no kubelet is running, including pods whose manifests an
/// interrupted call had only moved aside.
pub(crate) async fn stop_static_pods(machine: &MachineConfig, roles: &[&str]) -> Result<(), Failure> {
    roles.iter().try_for_each(|role| restore_manifest(machine, role))?;
    static_pods::stop(&LocalNode::detect(machine), roles).await.map(drop)
}

fn restore_manifest(machine: &MachineConfig, role: &str) -> Result<(), Failure> {
    let [manifest, aside] = manifest_paths(machine, role);
    if aside.exists() && !manifest.exists() {
        std::fs::rename(aside, manifest)?;
    }
    Ok(())
}

fn manifest_paths(machine: &MachineConfig, role: &str) -> [PathBuf; 2] {
    ["yaml", "yaml.old"].map(|extension| machine.manifests().join(format!("{role}.{extension}")))
}
