//! `cluster recover`: the surviving machine of a control plane becomes the whole of it.

use std::net::SocketAddr;
use std::path::Path;

use jiff::Timestamp;
use kube_cluster_backup::Reason;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use kube_store::raft::{MemberInfo, force_new_cluster};

use crate::ha::{EtcdMembers, Membership, peers, retry};
use crate::maintenance::state::State;
use crate::maintenance::{backups, store};
use crate::{MachineConfig, MaintenanceConfig, fence, maintenance, pki, static_pods};

/// Makes a surviving control plane node the only one.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Recover {
    /// The machine's data directory.
    pub data_dir: std::path::PathBuf,
    /// Go on although the other control plane nodes cannot be asked.
    pub force: bool,
}

impl Recover {
    /// Runs the procedure.
    pub async fn run(self) -> Result<(), Failure> {
        let (dir, machine, terminal) =
            (&self.data_dir, MachineConfig::stored(&self.data_dir)?, Progress::new());
        let membership = self.check_quorum_lost().await?;
        let stopped = StateDir::open(dir).ok();
        let removed =
            with_etcd_stopped(&machine, stopped.is_some(), force_and_fence(&machine, membership.clone()))
                .await?;
        let names: Vec<String> = removed.into_iter().map(|member| member.name).collect();
        terminal.say(&format!(
            "{} is now the only etcd member; removed: {}",
            membership.node,
            names.join(" ")
        ));
        terminal.say("hand out admin.kubeconfig again: earlier copies would also trust the removed machines");
        if stopped.is_some() {
            terminal.say("start this machine's `cluster` as before");
            return Ok(());
        }
        retry(|| async {
            Ok(crate::admin::status::client(dir).await?.request_text(crate::admin::status::readyz()?).await?)
        })
        .await?;
        terminal.say("the API server is ready");
        Ok(())
    }

    /// Returns this member's record, or refuses if the others may have a quorum.
    async fn check_quorum_lost(&self) -> Result<Membership, Failure> {
        let dir = &self.data_dir;
        State::read(dir)?;
        let membership = Membership::read(dir)?.filter(|membership| membership.votes && store::exists(dir));
        let membership = membership.ok_or_else(|| {
            format!("{} holds no member of a control plane of several machines", dir.display())
        })?;
        maintenance::refuse_removed(dir)?;
        if store::has_quorum(dir).await {
            return Err("etcd has a quorum, so nothing was changed: remove a lost member with `etcdctl member remove`".into());
        }
        peers::check_recovery(&EtcdMembers::new(dir, &membership)?.survey(dir).await?, self.force)?;
        Ok(membership)
    }
}

/// A running kubelet ends the pod whose manifest is gone. If this command is interrupted, a start brings that back.
async fn with_etcd_stopped<T>(
    machine: &MachineConfig,
    is_kubelet_stopped: bool,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let [manifest, aside] = ["etcd.yaml", "etcd.yaml.old"].map(|name| machine.manifests().join(name));
    if is_kubelet_stopped {
        static_pods::stop(machine, &["etcd"]).await?;
    } else if manifest.exists() {
        std::fs::rename(&manifest, &aside)?;
    }
    let outcome = work.await;
    if aside.exists() {
        std::fs::rename(&aside, &manifest)?;
    }
    outcome
}

/// Removes the other members, which it returns, and fences them off.
async fn force_and_fence(
    machine: &MachineConfig,
    mut membership: Membership,
) -> Result<Vec<MemberInfo>, Failure> {
    let dir = &machine.data_dir;
    drop(retry(|| store::open(dir)).await?);
    let (_, file) = backups::take(dir, &MaintenanceConfig::stored(dir)?, Reason::Recovery, None).await?;
    Progress::new().say(&format!("{} is written and verified", file.display()));
    let removed = force_new_cluster(&mut store::open(dir).await?)?;
    // No await until these are written, so that Ctrl-C cannot come between. The next start does the rest.
    let epoch = fence::advance(dir, Timestamp::now())?;
    membership.sponsor = None;
    membership.write(dir)?;
    fence::reissue(dir, epoch)?;
    until_epoch_is_served(dir, machine.control_plane.secure_port).await?;
    pki::renew_kubeconfigs(machine)?;
    Ok(removed)
}

/// Waits for a running API server to reload its certificate, so that no worker sees the recovered cluster without its epoch.
async fn until_epoch_is_served(dir: &Path, port: u16) -> Result<(), Failure> {
    let (address, ca) = (
        SocketAddr::from(([127, 0, 0, 1], port)).to_string(),
        std::fs::read_to_string(dir.join("pki/ca.crt"))?,
    );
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
