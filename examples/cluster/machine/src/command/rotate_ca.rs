//! `cluster certificate rotate-ca`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube_api::pki::{Rotation, RotationStep};
use kube_cluster_compose::certificates::AUTHORITIES;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{json_file, state_dir};
use tokio::time::{Instant, sleep};

use super::DataDir;
use crate::ha::retry;
use crate::maintenance::keys;
use crate::maintenance::keys::Trusted;
use crate::maintenance::state::State;

/// How long nodes may take to follow a step.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Subcommand, Debug)]
pub(super) enum RotateCa {
    /// Write new keys to a file. Copy it to every control plane node.
    Create {
        /// The file to create.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Leave the CAs as they are.
        #[arg(long)]
        only_service_account_key: bool,
    },
    /// Step 1, on every control plane node: trust the new keys beside the old ones.
    Trust {
        /// The file of `create`.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        of: DataDir,
    },
    /// Step 2, on every control plane node: sign with the new keys, and issue all certificates again.
    Switch(Step),
    /// Step 3, on every control plane node: delete the old keys. What they signed is no longer accepted.
    Finish(Step),
}

#[derive(Args, Debug)]
pub(super) struct Step {
    /// Do not wait for nodes that have not taken the step before. They have to join again.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    of: DataDir,
}

impl RotateCa {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let (of, next) = match self {
            Self::Create { file, only_service_account_key } => {
                return create(&file, if only_service_account_key { &[] } else { &AUTHORITIES });
            }
            Self::Trust { file, of } => {
                let rotation: Option<Rotation> = json_file::read(&file)?;
                rotation
                    .ok_or_else(|| format!("{} does not exist", file.display()))?
                    .trust(&of.data_dir.join("pki"))?;
                (of, "the new keys are trusted; when every control plane node has done this: `switch`")
            }
            Self::Switch(step) => {
                Rotation::switch(&step.after(RotationStep::Trusted).await?)?;
                (
                    step.of,
                    "the new keys sign; when every control plane node has done this, and pods and kubeconfigs are renewed: `finish`",
                )
            }
            Self::Finish(step) => {
                Rotation::finish(&step.after(RotationStep::Switched).await?)?;
                (step.of, "the old keys are deleted; take a new backup")
            }
        };
        loaded(&of.data_dir).await?;
        Progress::new().say(next);
        Ok(())
    }
}

fn create(file: &Path, authorities: &[&str]) -> Result<(), Failure> {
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

impl Step {
    /// Waits until every node has taken the step `before`; the PKI directory.
    async fn after(&self, before: RotationStep) -> Result<PathBuf, Failure> {
        let (pki, end) = (self.of.data_dir.join("pki"), Instant::now() + TIMEOUT);
        if self.force || Rotation::step(&pki)? != Some(before) {
            return Ok(pki);
        }
        let own = Trusted::in_folder(&self.of.data_dir)?;
        loop {
            let nodes = objects::all::<Node>(&super::status::client(&self.of).await?)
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
