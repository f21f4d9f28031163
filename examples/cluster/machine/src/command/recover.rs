//! `cluster recover`: the surviving machine of a control plane becomes the whole of it.

use std::net::SocketAddr;
use std::path::Path;

use clap::Args;
use jiff::Timestamp;
use kube_cluster_backup::Reason;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use kube_store::raft::{MemberInfo, force_new_cluster};

use super::DataDir;
use crate::ha::{EtcdMembers, Membership, peers, retry};
use crate::maintenance::state::State;
use crate::maintenance::{backups, store};
use crate::{Flags, MaintenanceFlags, fence, maintenance, pki, static_pods};

#[derive(Args, Debug)]
pub(super) struct RecoverCommand {
    /// Go on although the other control plane nodes cannot be asked, as when they have no power. Only if they are lost for good.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    of: DataDir,
}

impl RecoverCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (dir, flags, terminal) = (&self.of.data_dir, self.of.flags()?, Progress::new());
        let membership = self.check_quorum_lost().await?;
        let stopped = StateDir::open(dir).ok();
        let removed =
            with_etcd_stopped(&flags, stopped.is_some(), force_and_fence(&flags, membership.clone())).await?;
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
            Ok(super::status::client(&self.of).await?.request_text(super::status::readyz()?).await?)
        })
        .await?;
        terminal.say("the API server is ready");
        Ok(())
    }

    /// Returns this member's record, or refuses if the others may have a quorum.
    async fn check_quorum_lost(&self) -> Result<Membership, Failure> {
        let dir = &self.of.data_dir;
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
    flags: &Flags,
    is_kubelet_stopped: bool,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let [manifest, aside] = ["etcd.yaml", "etcd.yaml.old"].map(|name| flags.manifests().join(name));
    if is_kubelet_stopped {
        static_pods::stop(flags, &["etcd"]).await?;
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
async fn force_and_fence(flags: &Flags, mut membership: Membership) -> Result<Vec<MemberInfo>, Failure> {
    let dir = &flags.data_dir;
    drop(retry(|| store::open(dir)).await?);
    let (_, file) = backups::take(dir, &MaintenanceFlags::stored(dir)?, Reason::Recovery, None).await?;
    Progress::new().say(&format!("{} is written and verified", file.display()));
    let removed = force_new_cluster(&mut store::open(dir).await?)?;
    // No await until these are written, so that Ctrl-C cannot come between. The next start does the rest.
    let epoch = fence::advance(dir, Timestamp::now())?;
    membership.sponsor = None;
    membership.write(dir)?;
    fence::reissue(dir, epoch)?;
    until_epoch_is_served(dir, flags.secure_port).await?;
    pki::renew_kubeconfigs(flags)?;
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
