//! `cluster certificate rotate-ca`.

mod plan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube_api::pki::{Rotation, RotationStep};
use kube_cluster_compose::certificates::AUTHORITIES;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{json_file, reach, state_dir};
use tokio::time::{Instant, sleep, timeout};

use super::plan::execute;
use crate::admin::status;
use crate::ha::{Membership, retry};
use crate::maintenance::keys::{self, Trusted};
use crate::maintenance::state::State;
use plan::{Facts, Phase, Step, plan};

/// How long nodes may take to follow a phase.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces the CAs and the service account key of one control plane node. Each phase is run on all of them before the next.
///
/// A phase fails if it does not follow the one before, on this machine or on another node.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct RotateCa {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// Go on whatever phase the other nodes are in.
    pub force: bool,
    /// Only print the steps.
    pub dry_run: bool,
}

impl RotateCa {
    /// Writes new keys to `file`, which must not exist.
    pub fn create(file: &Path, only_service_account_key: bool) -> Result<(), Failure> {
        let authorities: &[&str] = if only_service_account_key { &[] } else { &AUTHORITIES };
        if file.exists() {
            return Err(format!("{} exists", file.display()).into());
        }
        let with_ca = |rotation: Rotation, directory: &&str| rotation.with_ca(directory, Timestamp::now());
        let rotation =
            authorities.iter().try_fold(Rotation::default().with_service_account_key()?, with_ca)?;
        json_file::write(file, &rotation)?;
        let file = file.display();
        Progress::new()
            .say(&format!("{file} holds the new keys; keep it secret, and delete it after `trust`"));
        Ok(())
    }

    /// Phase 1: trusts the keys of `file` beside the old ones.
    pub async fn trust(&self, file: &Path) -> Result<(), Failure> {
        let rotation: Rotation =
            json_file::read(file)?.ok_or_else(|| format!("{} does not exist", file.display()))?;
        Trusted::read(&self.data_dir)?;
        rotation.validate(&self.data_dir.join("pki"))?;
        self.run(Phase::Trust(rotation)).await
    }

    /// Phase 2: signs with the new keys.
    pub async fn switch(&self) -> Result<(), Failure> {
        self.run(Phase::Switch).await
    }

    /// Phase 3: deletes the old keys.
    pub async fn finish(&self) -> Result<(), Failure> {
        self.run(Phase::Finish).await
    }

    /// Instead of phase 2: deletes the new keys.
    pub async fn abort(&self) -> Result<(), Failure> {
        self.run(Phase::Abort).await
    }

    async fn run(&self, phase: Phase) -> Result<(), Failure> {
        let steps = plan(&phase, &self.observe(&phase).await?)?;
        execute(steps, self.dry_run, async |step| apply(&self.data_dir, step).await).await?;
        if !self.dry_run {
            Progress::new().say(phase.closing_message());
        }
        Ok(())
    }

    async fn observe(&self, phase: &Phase) -> Result<Facts, Failure> {
        let (dir, pki) = (&self.data_dir, self.data_dir.join("pki"));
        let own = Trusted::read(dir)?;
        let mut facts = Facts {
            taken: Rotation::step(&pki)?,
            interrupted: Rotation::interrupted(&pki)?,
            is_redundant: !own.has_overlap(),
            is_running: state_dir::holder(dir).is_some(),
            has_peers: Membership::read(dir)?.is_some(),
            obstacles: Ok(Vec::new()),
            force: self.force,
        };
        if plan::asks_nodes(phase, &facts) {
            facts.obstacles = self.obstacles(phase, &own).await.map_err(|error| reach::explained(&*error));
        }
        Ok(facts)
    }

    /// The nodes that do not allow the phase. Those that lag behind get time to follow.
    async fn obstacles(&self, phase: &Phase, own: &Trusted) -> Result<Vec<String>, Failure> {
        let is_obstacle = |node: &&kube::api::DynamicObject| match phase {
            Phase::Abort => own.is_overtaken_by(node.annotations()),
            Phase::Finish => !own.is_shared_by(node.annotations(), RotationStep::Switched),
            _ => !own.is_shared_by(node.annotations(), RotationStep::Trusted),
        };
        let end =
            Instant::now() + if self.dry_run || *phase == Phase::Abort { Duration::ZERO } else { TIMEOUT };
        loop {
            let api = objects::all::<Node>(&status::client(&self.data_dir).await?);
            let nodes = timeout(TIMEOUT, api.list(&Default::default())).await??;
            let names = Vec::from_iter(nodes.iter().filter(is_obstacle).map(ResourceExt::name_any));
            if names.is_empty() || Instant::now() >= end {
                return Ok(names);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}

async fn apply(dir: &Path, step: Step) -> Result<(), Failure> {
    let pki = dir.join("pki");
    match step {
        Step::Edit(Phase::Trust(rotation)) => Ok(rotation.trust(&pki)?),
        Step::Edit(Phase::Switch) => Ok(Rotation::switch(&pki)?),
        Step::Edit(Phase::Finish) => Ok(Rotation::finish(&pki)?),
        Step::Edit(Phase::Abort) => Ok(Rotation::abort(&pki)?),
        Step::WaitForRestart => retry(|| async { check_loaded(dir) }).await,
    }
}

fn check_loaded(dir: &Path) -> Result<(), Failure> {
    let state = State::read(dir)?;
    match state.is_ready && state.keys == keys::digest(dir) {
        true => Ok(()),
        false => Err("the files are changed, but `cluster` has not loaded them: see its log".into()),
    }
}
