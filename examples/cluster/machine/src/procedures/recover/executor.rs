//! Executes the steps of a recovery. Each step is idempotent.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use kube_cluster_backup::BackupReason;
use kube_cluster_backup::internal::revision_bump;
use kube_cluster_compose::Failure;
use kube_store::raft::force_new_cluster;

use super::plan::RecoverStep;
use crate::components::admin_client;
use crate::components::bootstrap::epochs;
use crate::components::certificates::renew_kubeconfigs;
use crate::components::ha::retry;
use crate::components::static_pods::{self, Role};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;
use crate::procedures::backup;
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
            RecoverStep::StopEtcd => stop_static_pods(machine, &[Role::Etcd]).await?,
            RecoverStep::RemoveEtcdManifest => {
                Manifest::of(machine, Role::Etcd).set_aside()?;
                // The store can be opened only once the kubelet has stopped etcd.
                drop(retry(|| store::open(dir)).await?);
            }
            RecoverStep::BackUp => {
                backup::take_before_change(dir, &machine.maintenance, BackupReason::Recovery, reporter)
                    .await?;
            }
            RecoverStep::AdvanceEpoch => {
                fence::advance(dir, Timestamp::now())?;
            }
            RecoverStep::ForceNewCluster(_) => self.force_new_cluster(reporter).await?,
            RecoverStep::ReissueCertificate => self.reissue_certificate().await?,
            RecoverStep::RenewKubeconfigs => {
                renew_kubeconfigs(&CertificatesSpec::detect(machine))?;
                reporter.say(
                    "hand out admin.kubeconfig again: earlier copies would also trust the removed machines",
                );
            }
            RecoverStep::RestoreEtcdManifest => Manifest::of(machine, Role::Etcd).restore()?,
            RecoverStep::WaitForApiServer => {
                retry(|| check_api_server_ready(dir)).await?;
                reporter.say("the API server is ready");
            }
        }
        Ok(())
    }

    /// Restores etcd's manifest so that a running kubelet restarts etcd. Does nothing if the store was
    /// recovered but the API server's certificate still lacks the new name that keeps old nodes out.
    pub(super) fn restart_etcd_after_failure(&self) {
        let dir = &self.machine.data_dir;
        let latest_epoch = fence::read_epochs(dir).unwrap_or_default().pop();
        if fence::epoch_in_certificate(dir) != latest_epoch {
            tracing::debug!(
                "leaving etcd stopped, because the API server's certificate lacks the recovery's name"
            );
            return;
        }

        if let Err(error) = Manifest::of(&self.machine, Role::Etcd).restore() {
            tracing::warn!(%error, "failed to put etcd's manifest back, so the kubelet does not restart etcd");
        }
    }

    async fn force_new_cluster(&self, reporter: &Reporter) -> Result<(), Failure> {
        let dir = &self.machine.data_dir;
        let mut membership =
            ControlPlaneMembership::read(dir)?.ok_or("the machine has left the control plane")?;

        let mut engine = retry(|| store::open(dir)).await?;
        let increment = |current| revision_bump(current, Timestamp::now());
        let removed = force_new_cluster(&mut engine, Some(&increment))?;

        // The member through which this machine joined is among the removed ones.
        membership.sponsor = None;
        membership.write(dir)?;

        let names: Vec<_> = removed.into_iter().map(|member| member.name).collect();
        reporter.say(&format!(
            "{} is now the only etcd member; removed: {}",
            membership.node,
            names.join(" ")
        ));
        Ok(())
    }

    /// Reissues the API server's certificate with the SAN that fences off the old control plane nodes, and
    /// waits for a running API server to reload it, so that no worker sees the recovered cluster without that
    /// SAN.
    async fn reissue_certificate(&self) -> Result<(), Failure> {
        let dir = &self.machine.data_dir;
        fence::reissue(dir)?;

        let port = self.machine.control_plane.secure_port();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port)).to_string();
        let ca = std::fs::read_to_string(dir.join("pki/ca.crt"))?;
        retry(|| check_certificate_reloaded(dir, &address, &ca)).await
    }
}

async fn check_certificate_reloaded(dir: &Path, address: &str, ca: &str) -> Result<(), Failure> {
    // An API server that is not running reads the new certificate when it starts.
    let Ok(served) = epochs::fetch_epochs(address, ca).await else { return Ok(()) };
    if served.last().copied() != fence::epoch_in_certificate(dir) {
        return Err("the API server does not reload its certificate".into());
    }
    Ok(())
}

async fn check_api_server_ready(dir: &Path) -> Result<(), Failure> {
    let client = admin_client::admin_client(dir).await?;
    let request = admin_client::readyz_request()?;
    client.request_text(request).await?;
    Ok(())
}

/// Stops these components' static pods while no kubelet is running, including pods whose manifests an
/// interrupted call had only moved aside.
pub(crate) async fn stop_static_pods(machine: &MachineConfig, roles: &[Role]) -> Result<(), Failure> {
    for &role in roles {
        Manifest::of(machine, role).restore()?;
    }
    static_pods::stop(&LocalNode::detect(machine), roles).await?;
    Ok(())
}

/// The two paths of a static pod's manifest.
struct Manifest {
    /// The path at which the kubelet runs the pod.
    active: PathBuf,
    /// The path at which the kubelet ignores it.
    aside: PathBuf,
}

impl Manifest {
    fn of(machine: &MachineConfig, role: Role) -> Self {
        let dir = machine.manifests();
        Self { active: dir.join(format!("{role}.yaml")), aside: dir.join(format!("{role}.yaml.old")) }
    }

    fn set_aside(&self) -> std::io::Result<()> {
        if self.active.exists() {
            std::fs::rename(&self.active, &self.aside)?;
        }
        Ok(())
    }

    fn restore(&self) -> std::io::Result<()> {
        if self.aside.exists() && !self.active.exists() {
            std::fs::rename(&self.aside, &self.active)?;
        }
        Ok(())
    }
}
