//! `cluster certificate rotate-ca`: rotates the cluster's CAs and service account key in phases.

mod plan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kube::api::DynamicObject;
use kube_api_pki::pki::{Rotation, RotationStep};
use kube_cluster_compose::certificates::AUTHORITIES;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::{Error, Refusal};
use kube_cluster_programs::{json_file, reach, state_dir};
use tokio::time::{Instant, sleep, timeout};

use crate::components::admin_client;
use crate::components::ha::retry;
use crate::procedures::report::{Report, Reporter};
use crate::state::history::DataDirState;
use crate::state::keys::{self, TrustedKeys};
use crate::state::membership::ControlPlaneMembership;
use plan::{RotateCaStep, RotationPhase, RotationPlanInput, plan};

/// How long to wait for the other nodes to complete the previous phase.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Rotates the CAs and the service account key on one control plane node. Run each phase on every control
/// plane node before starting the next.
///
/// A phase fails unless the previous phase is complete on this machine and on all other nodes.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CaRotationProcedure {
    /// The machine's data directory.
    pub data_dir: PathBuf,
    /// Proceeds regardless of which phase the other nodes are in.
    pub force: bool,
    /// Reports the steps without applying them.
    pub dry_run: bool,
}

/// A phase for [`CaRotationProcedure::execute`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CaRotationPhase {
    /// Trusts the keys in this file in addition to the old keys.
    Trust(PathBuf),
    /// Signs with the new keys.
    Switch,
    /// Deletes the old keys.
    Finish,
    /// Deletes the new keys, after `Trust`.
    Abort,
}

impl CaRotationProcedure {
    /// Writes new CAs and a new service account key to `file`, which must not exist.
    pub fn write_keys(file: &Path) -> Result<(), Error> {
        Ok(Self::generate_keys(file, &AUTHORITIES)?)
    }

    /// Like [`write_keys`](Self::write_keys), for a rotation that keeps the CAs.
    pub fn write_service_account_key(file: &Path) -> Result<(), Error> {
        Ok(Self::generate_keys(file, &[])?)
    }

    fn generate_keys(file: &Path, authorities: &[&str]) -> Result<(), Failure> {
        if file.exists() {
            return Err(Refusal::Final(format!("{} exists", file.display())).into());
        }

        let mut rotation = Rotation::default().with_service_account_key()?;
        for directory in authorities {
            rotation = rotation.with_ca(directory, Timestamp::now())?;
        }
        json_file::write(file, &rotation)
    }

    /// Runs one phase.
    ///
    /// # Errors
    /// A refusal has the kind `NeedsForce` if `force` overrides it.
    pub async fn execute(&self, phase: CaRotationPhase) -> Result<Report, Error> {
        let reporter = Reporter::logged();
        self.perform(phase, &reporter).await?;
        Ok(reporter.finish())
    }

    pub(crate) async fn perform(&self, phase: CaRotationPhase, reporter: &Reporter) -> Result<(), Failure> {
        let phase = match phase {
            CaRotationPhase::Trust(file) => RotationPhase::Trust(self.read_keys(&file)?),
            CaRotationPhase::Switch => RotationPhase::Switch,
            CaRotationPhase::Finish => RotationPhase::Finish,
            CaRotationPhase::Abort => RotationPhase::Abort,
        };

        self.run_phase(phase, reporter).await
    }

    async fn run_phase(&self, phase: RotationPhase, reporter: &Reporter) -> Result<(), Failure> {
        let steps = plan(&phase, &self.observe(&phase).await?)?;
        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            apply(&self.data_dir, step).await?;
        }
        if !self.dry_run {
            reporter.say(phase.closing_message());
        }
        Ok(())
    }

    fn read_keys(&self, file: &Path) -> Result<Rotation, Failure> {
        let mut rotation: Rotation =
            json_file::read(file)?.ok_or_else(|| format!("{} does not exist", file.display()))?;
        // The CA of an external etcd is not the cluster's to replace.
        if DataDirState::read(&self.data_dir)?.external_store {
            rotation = rotation.without_ca("etcd");
        }

        // On a machine without a CA, this gives the clearer error.
        TrustedKeys::read(&self.data_dir)?;
        rotation.validate(&self.data_dir.join("pki"))?;
        Ok(rotation)
    }

    async fn observe(&self, phase: &RotationPhase) -> Result<RotationPlanInput, Failure> {
        let dir = &self.data_dir;
        let pki = self.data_dir.join("pki");
        let own = TrustedKeys::read(dir)?;

        let mut facts = RotationPlanInput {
            reached_step: Rotation::step(&pki)?,
            interrupted: Rotation::interrupted(&pki)?,
            is_redundant: !own.has_overlap(),
            is_running: state_dir::holder(dir).is_some(),
            has_peers: ControlPlaneMembership::read(dir)?.is_some(),
            blocking_nodes: Ok(Vec::new()),
            force: self.force,
        };

        if plan::needs_node_check(phase, &facts) {
            facts.blocking_nodes =
                self.wait_for_nodes(phase, &own).await.map_err(|error| reach::explained(&*error));
        }
        Ok(facts)
    }

    /// Returns the nodes that block the phase, after giving lagging nodes time to catch up.
    async fn wait_for_nodes(&self, phase: &RotationPhase, own: &TrustedKeys) -> Result<Vec<String>, Failure> {
        // An abort is blocked by nodes that are ahead, which waiting does not change.
        let wait = if self.dry_run || *phase == RotationPhase::Abort { Duration::ZERO } else { TIMEOUT };
        let deadline = Instant::now() + wait;

        loop {
            let api = objects::all::<Node>(&admin_client::admin_client(&self.data_dir).await?);
            let nodes = timeout(TIMEOUT, api.list(&Default::default())).await??;
            let names: Vec<_> = nodes
                .iter()
                .filter(|node| blocks_phase(node, phase, own))
                .map(ResourceExt::name_any)
                .collect();

            if names.is_empty() || Instant::now() >= deadline {
                return Ok(names);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Whether a node has not completed the phase before `phase` or, for an abort, has switched already.
fn blocks_phase(node: &DynamicObject, phase: &RotationPhase, own: &TrustedKeys) -> bool {
    let annotations = node.annotations();
    match phase {
        RotationPhase::Abort => own.is_overtaken_by(annotations),
        RotationPhase::Finish => !own.is_shared_by(annotations, RotationStep::Switched),
        RotationPhase::Trust(_) | RotationPhase::Switch => {
            !own.is_shared_by(annotations, RotationStep::Trusted)
        }
    }
}

async fn apply(dir: &Path, step: RotateCaStep) -> Result<(), Failure> {
    let pki = dir.join("pki");
    match step {
        RotateCaStep::Edit(RotationPhase::Trust(rotation)) => Ok(rotation.trust(&pki)?),
        RotateCaStep::Edit(RotationPhase::Switch) => Ok(Rotation::switch(&pki)?),
        RotateCaStep::Edit(RotationPhase::Finish) => Ok(Rotation::finish(&pki)?),
        RotateCaStep::Edit(RotationPhase::Abort) => Ok(Rotation::abort(&pki)?),
        RotateCaStep::WaitForRestart => retry(|| async { check_loaded(dir) }).await,
    }
}

/// Fails unless the machine has become ready with the keys that are in its files.
fn check_loaded(dir: &Path) -> Result<(), Failure> {
    let state = DataDirState::read(dir)?;
    if !state.is_ready || state.keys != keys::digest(dir) {
        return Err("the files are changed, but `cluster` has not loaded them: see its log".into());
    }
    Ok(())
}
