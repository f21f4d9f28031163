//! Applies the steps of a recovery. Each can be repeated.

use std::net::SocketAddr;
use std::path::PathBuf;

use jiff::Timestamp;
use kube_cluster_backup::Reason;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_store::raft::force_new_cluster;

use super::plan::Step;
use crate::admin::status;
use crate::ha::{Membership, retry};
use crate::maintenance::{backups, store};
use crate::{MachineConfig, fence, pki, static_pods};

pub(super) struct Executor {
    machine: MachineConfig,
}

impl Executor {
    pub(super) fn new(machine: MachineConfig) -> Self {
        Self { machine }
    }

    pub(super) async fn apply(&self, step: Step) -> Result<(), Failure> {
        let (machine, dir) = (&self.machine, &self.machine.data_dir);
        match step {
            Step::StopEtcd => stop_static_pods(machine, &["etcd"]).await?,
            Step::RemoveEtcdManifest => {
                let [manifest, aside] = manifest_paths(machine, "etcd");
                manifest.exists().then(|| std::fs::rename(&manifest, aside)).transpose()?;
                drop(retry(|| store::open(dir)).await?);
            }
            Step::BackUp => {
                let (_, file) = backups::take(dir, &machine.maintenance, Reason::Recovery, None).await?;
                Progress::new().say(&format!("{} is written and verified", file.display()));
            }
            Step::AdvanceEpoch => _ = fence::advance(dir, Timestamp::now())?,
            Step::ForceNewCluster(_) => self.force_new_cluster().await?,
            Step::ReissueCertificate => self.reissue_certificate().await?,
            Step::RenewKubeconfigs => {
                pki::renew_kubeconfigs(machine)?;
                Progress::new().say(
                    "hand out admin.kubeconfig again: earlier copies would also trust the removed machines",
                );
            }
            Step::RestoreEtcdManifest => restore_manifest(machine, "etcd")?,
            Step::WaitForApiServer => {
                retry(|| async { Ok(status::client(dir).await?.request_text(status::readyz()?).await?) })
                    .await?;
                Progress::new().say("the API server is ready");
            }
        }
        Ok(())
    }

    /// Lets a running kubelet start etcd again, unless that would serve a recovered store without its fence.
    pub(super) fn restart_etcd_after_failure(&self) {
        let dir = &self.machine.data_dir;
        if fence::epoch_in_certificate(dir) == fence::read_epochs(dir).unwrap_or_default().pop()
            && let Err(error) = restore_manifest(&self.machine, "etcd")
        {
            tracing::warn!(%error, "failed to put etcd's manifest back");
        }
    }

    async fn force_new_cluster(&self) -> Result<(), Failure> {
        let dir = &self.machine.data_dir;
        let mut membership = Membership::read(dir)?.ok_or("the machine has left the control plane")?;
        let removed = force_new_cluster(&mut retry(|| store::open(dir)).await?)?;
        membership.sponsor = None;
        membership.write(dir)?;
        let names = Vec::from_iter(removed.into_iter().map(|member| member.name)).join(" ");
        Progress::new().say(&format!("{} is now the only etcd member; removed: {names}", membership.node));
        Ok(())
    }

    /// Also waits for a running API server to reload it, so that no worker sees the recovered cluster without its epoch.
    async fn reissue_certificate(&self) -> Result<(), Failure> {
        let dir = &self.machine.data_dir;
        fence::reissue(dir)?;
        let address = SocketAddr::from(([127, 0, 0, 1], self.machine.control_plane.secure_port)).to_string();
        let ca = std::fs::read_to_string(dir.join("pki/ca.crt"))?;
        retry(|| async {
            match fence::fetch_epochs(&address, &ca).await {
                Ok(epochs) if epochs.last().copied() != fence::epoch_in_certificate(dir) => {
                    Err("the API server does not reload its certificate".into())
                }
                _ => Ok(()),
            }
        })
        .await
    }
}

/// Stops these roles while no kubelet runs, also those of which an interrupted call has only put the manifests aside.
pub(in crate::procedure) async fn stop_static_pods(
    machine: &MachineConfig,
    roles: &[&str],
) -> Result<(), Failure> {
    roles.iter().try_for_each(|role| restore_manifest(machine, role))?;
    static_pods::stop(machine, roles).await.map(drop)
}

fn restore_manifest(machine: &MachineConfig, role: &str) -> Result<(), Failure> {
    let [manifest, aside] = manifest_paths(machine, role);
    if aside.exists() && !manifest.exists() {
        std::fs::rename(aside, manifest)?;
    }
    Ok(())
}

fn manifest_paths(machine: &MachineConfig, role: &str) -> [PathBuf; 2] {
    ["yaml", "yaml.old"].map(|ending| machine.manifests().join(format!("{role}.{ending}")))
}
