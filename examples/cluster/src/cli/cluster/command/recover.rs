//! `cluster recover`: the surviving machine of a control plane becomes the whole of it.

use std::path::Path;

use kube_store::raft::{MemberInfo, force_new_cluster};

use super::DataDir;
use crate::backup::Reason;
use crate::cli::Failure;
use crate::cli::cluster::group::{Seat, patiently};
use crate::cli::cluster::maintenance::state::State;
use crate::cli::cluster::maintenance::{self, backups, store};
use crate::cli::cluster::{MaintenanceFlags, statics};
use crate::cli::progress::Progress;
use crate::cli::state_dir::StateDir;

pub(super) async fn run(of: DataDir) -> Result<(), Failure> {
    let (dir, flags, terminal) = (&of.data_dir, of.flags()?, Progress::new());
    let mut seat = survivor(dir).await?;
    let stopped = StateDir::open(dir).ok();
    let [manifest, aside] = ["etcd.yaml", "etcd.yaml.old"].map(|name| flags.manifests().join(name));
    // A running kubelet ends the pod whose manifest is gone. If this command is interrupted, a start brings that back.
    match stopped {
        Some(_) => _ = statics::retire(&flags, &["etcd"]).await?,
        None if manifest.exists() => std::fs::rename(&manifest, &aside)?,
        None => {}
    }
    let removed = force(dir).await;
    if aside.exists() {
        std::fs::rename(&aside, &manifest)?;
    }
    let names: Vec<String> = removed?.into_iter().map(|member| member.name).collect();
    seat.sponsor = None;
    seat.write(dir)?;
    terminal.say(&format!("{} is now the only etcd member; removed: {}", seat.node, names.join(" ")));
    if stopped.is_some() {
        terminal.say("start this machine's `cluster` as before");
        return Ok(());
    }
    patiently(|| async {
        Ok(super::status::client(&of).await?.request_text(super::status::readyz()?).await?)
    })
    .await?;
    terminal.say("the API server is ready");
    Ok(())
}

async fn survivor(dir: &Path) -> Result<Seat, Failure> {
    State::read(dir)?;
    let seat = Seat::read(dir)?.filter(|seat| seat.votes && store::exists(dir));
    let seat = seat
        .ok_or_else(|| format!("{} holds no member of a control plane of several machines", dir.display()))?;
    maintenance::refuse_removed(dir)?;
    match store::has_quorum(dir).await {
        true => Err(
            "etcd has a quorum, so nothing was changed: remove a lost member with `etcdctl member remove`"
                .into(),
        ),
        false => Ok(seat),
    }
}

async fn force(dir: &Path) -> Result<Vec<MemberInfo>, Failure> {
    drop(patiently(|| store::open(dir)).await?);
    let (_, file) = backups::take(dir, &MaintenanceFlags::stored(dir)?, Reason::Recovery, None).await?;
    Progress::new().say(&format!("{} is written and verified", file.display()));
    Ok(force_new_cluster(&mut store::open(dir).await?)?)
}
