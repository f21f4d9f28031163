//! `cluster certificate rotate-ca`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube_api::pki::{Rotation, RotationStep};
use kube_cluster_compose::certificates::AUTHORITIES;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{json_file, state_dir};
use tokio::time::{Instant, sleep};

use crate::ha::retry;
use crate::maintenance::keys;
use crate::maintenance::keys::Trusted;
use crate::maintenance::state::State;

/// How long nodes may take to follow a step.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Step 1: trusts the keys of `file` beside the old ones.
pub async fn trust(dir: &Path, file: &Path) -> Result<(), Failure> {
    let rotation: Option<Rotation> = json_file::read(file)?;
    rotation.ok_or_else(|| format!("{} does not exist", file.display()))?.trust(&dir.join("pki"))?;
    loaded(dir).await?;
    Progress::new().say("the new keys are trusted; when every control plane node has done this: `switch`");
    Ok(())
}

/// Step 2: signs with the new keys.
pub async fn switch(dir: &Path, force: bool) -> Result<(), Failure> {
    Rotation::switch(&Step { force, dir }.after(RotationStep::Trusted).await?)?;
    loaded(dir).await?;
    Progress::new().say("the new keys sign; when every control plane node has done this, and pods and kubeconfigs are renewed: `finish`");
    Ok(())
}

/// Step 3: deletes the old keys.
pub async fn finish(dir: &Path, force: bool) -> Result<(), Failure> {
    Rotation::finish(&Step { force, dir }.after(RotationStep::Switched).await?)?;
    loaded(dir).await?;
    Progress::new().say("the old keys are deleted; take a new backup");
    Ok(())
}

struct Step<'a> {
    force: bool,
    dir: &'a Path,
}

/// Writes new keys to `file`.
pub fn create(file: &Path, only_service_account_key: bool) -> Result<(), Failure> {
    let authorities: &[&str] = if only_service_account_key { &[] } else { &AUTHORITIES };
    if file.exists() {
        return Err(format!("{} exists", file.display()).into());
    }
    let with_ca = |rotation: Rotation, folder: &&str| rotation.with_ca(folder, Timestamp::now());
    json_file::write(
        file,
        &authorities.iter().try_fold(Rotation::default().with_service_account_key()?, with_ca)?,
    )?;
    Progress::new()
        .say(&format!("{} holds the new keys; keep it secret, and delete it after `trust`", file.display()));
    Ok(())
}

impl Step<'_> {
    /// Waits until every node has taken the step `before`; the PKI directory.
    async fn after(&self, before: RotationStep) -> Result<PathBuf, Failure> {
        let (pki, end) = (self.dir.join("pki"), Instant::now() + TIMEOUT);
        if self.force || Rotation::step(&pki)? != Some(before) {
            return Ok(pki);
        }
        let own = Trusted::in_folder(self.dir)?;
        loop {
            let nodes = objects::all::<Node>(&crate::admin::status::client(self.dir).await?)
                .list(&Default::default())
                .await?;
            let behind = nodes.iter().filter(|node| !own.is_shared_by(node.annotations(), before));
            match behind.map(ResourceExt::name_any).collect::<Vec<_>>().join(", ") {
                none if none.is_empty() => return Ok(pki),
                nodes if Instant::now() >= end => {
                    return Err(format!(
                        "nothing was changed, since these nodes have not taken the step before: {nodes}"
                    )
                    .into());
                }
                _ => sleep(Duration::from_secs(1)).await,
            }
        }
    }
}

/// Waits until a running cluster has started again with the keys as they are now.
async fn loaded(dir: &Path) -> Result<(), Failure> {
    if state_dir::holder(dir).is_none() {
        return Ok(());
    }
    let is_loaded = || async {
        let state = State::read(dir)?;
        let is_loaded = state.is_ready && state.keys == keys::digest(dir);
        is_loaded
            .then_some(())
            .ok_or_else(|| "the files are changed, but `cluster` has not loaded them: see its log".into())
    };
    retry(is_loaded).await
}
