//! Executes the steps of a restore.

use std::sync::Arc;

use jiff::Timestamp;
use kube_cluster_backup::Restore as Staged;
use kube_cluster_compose::Failure;
use kube_store::{Config, EmbeddedStore, Store};

use super::config_file;
use super::facts::NODE_FILE;
use super::plan::RestoreStep;
use super::store_import::StoreImport;
use crate::components::control_plane::version;
use crate::components::static_pods::ROLES;
use crate::config::MachineConfig;
use crate::config::store_spec::StoreSpec;
use crate::procedures::recover::stop_static_pods;
use crate::procedures::report::Reporter;
use crate::state::history::{self, ClusterBinding, DataDirState};
use crate::state::{fence, former_join, node_name, rollout, settings, store_kind};

/// The files that tie the machine to its former cluster. `joined.json` is moved first, because without the HA
/// membership record it would mark the machine as a worker.
const MEMBERSHIP_FILES: [&str; 6] =
    ["joined.json", "control-plane.json", "kubelet/pki", settings::CACHE_FILE, rollout::FILE, version::FILE];

/// A step lacks what it works on, which means that the plan is faulty.
#[derive(Debug, thiserror::Error)]
enum StepOrderError {
    #[error("the backup is installed already")]
    AlreadyInstalled,
    #[error("the custom store is not open")]
    StoreNotOpen,
    #[error("the custom store is not filled")]
    StoreNotFilled,
}

pub(super) struct RestoreExecutor {
    machine: MachineConfig,
    /// The staged backup. `None` once it is installed.
    staged: Option<Staged>,
    custom_store: Option<Arc<dyn Store>>,
    /// The import into the custom store, once that is filled.
    import: Option<StoreImport>,
}

impl RestoreExecutor {
    pub(super) fn new(machine: MachineConfig, staged: Staged, custom_store: Option<Arc<dyn Store>>) -> Self {
        Self { machine, staged: Some(staged), custom_store, import: None }
    }

    pub(super) async fn apply(&mut self, step: RestoreStep, reporter: &Reporter) -> Result<(), Failure> {
        let machine = &self.machine;
        let dir = &self.machine.data_dir;

        match step {
            RestoreStep::ExpectStore => expect_store(machine)?,
            RestoreStep::KeepNodeName(name) => keep_node_name(machine, self.staged()?, name)?,
            RestoreStep::KeepJoinSettings => former_join::save_former_settings(machine)?,
            RestoreStep::KeepOwnConfig => config_file::set_aside(self.staged()?.dir(), dir, reporter)?,
            RestoreStep::CommentOutOwnKeys(keys) => config_file::comment_out(dir, &keys, reporter)?,
            RestoreStep::CommentOutBackupKeys(keys) => {
                config_file::comment_out(self.staged()?.dir(), &keys, reporter)?
            }
            RestoreStep::StopStaticPods => stop_static_pods(machine, &ROLES).await?,
            RestoreStep::SetStoreAside => self.staged_mut()?.set_aside(&["store", "rocksdb"])?,
            RestoreStep::SetMembershipAside => {
                let manifests = ROLES.map(|role| format!("manifests/{role}.yaml.old"));
                let files: Vec<_> = manifests.iter().map(String::as_str).chain(MEMBERSHIP_FILES).collect();
                self.staged_mut()?.set_aside(&files)?;
            }
            RestoreStep::SetDamagedAside(files) => self.staged_mut()?.set_aside(&files)?,
            RestoreStep::AdvanceEpoch => advance_epoch(machine, self.staged()?)?,
            RestoreStep::Install => self.install(reporter)?,
            RestoreStep::ResetState => reset_state(machine)?,
            RestoreStep::FillCustomStore => {
                let store = self.custom_store.clone().ok_or(StepOrderError::StoreNotOpen)?;
                let staged = self.staged()?;
                let import = fill_custom_store(store, staged).await?;
                self.import = Some(import);
            }
            RestoreStep::RecordCustomStore => record_custom_store(machine)?,
            RestoreStep::ReleaseCustomStore => {
                let import = self.import.take().ok_or(StepOrderError::StoreNotFilled)?;
                import.finish().await?;
            }
        }
        Ok(())
    }

    fn staged(&self) -> Result<&Staged, StepOrderError> {
        self.staged.as_ref().ok_or(StepOrderError::AlreadyInstalled)
    }

    fn staged_mut(&mut self) -> Result<&mut Staged, StepOrderError> {
        self.staged.as_mut().ok_or(StepOrderError::AlreadyInstalled)
    }

    fn install(&mut self, reporter: &Reporter) -> Result<(), Failure> {
        let Some(staged) = self.staged.take() else { return Ok(()) };
        let kept = match self.custom_store {
            Some(_) => staged.install_without_store()?,
            None => staged.install(&[])?,
        };

        if let Some(kept) = kept {
            reporter.say(&format!("what it replaces is in {}", kept.display()));
        }
        Ok(())
    }
}

async fn fill_custom_store(store: Arc<dyn Store>, staged: &Staged) -> Result<StoreImport, Failure> {
    let source = EmbeddedStore::open(staged.dir().join("store"), Config::default()).await?;
    let mut import = StoreImport::begin(store).await?;
    import.copy_from(&source).await.map_err(|error| {
        format!("failed to fill the store, and no machine starts on it until a restore completes: {error}")
    })?;
    Ok(import)
}

/// Makes a start on a built-in store fail, since that store would not match the restored files.
fn record_custom_store(machine: &MachineConfig) -> Result<(), Failure> {
    let mut state = DataDirState::default();
    state.external_store = true;
    state.had_external_store = true;
    state.cluster = Some(ClusterBinding::Any);
    state.write(&machine.data_dir)?;

    store_kind::save(&StoreSpec::new(machine));
    Ok(())
}

/// Records that a store is expected, so that a start without one fails. An unreadable state file is left as
/// is, because it already prevents a start.
fn expect_store(machine: &MachineConfig) -> Result<(), Failure> {
    let Ok(mut state) = DataDirState::read(&machine.data_dir) else { return Ok(()) };
    state.has_store = true;
    state.write(&machine.data_dir)
}

fn reset_state(machine: &MachineConfig) -> Result<(), Failure> {
    let mut state = DataDirState::default();
    state.has_store = true;
    state.program = history::binary_fingerprint();
    state.write(&machine.data_dir)
}

/// Saves the node name, because the restored certificates may name another node. The record is written in the
/// staging directory, which has no corrupt files, and then moved.
fn keep_node_name(machine: &MachineConfig, staged: &Staged, name: String) -> Result<(), Failure> {
    let mut named = MachineConfig::new(staged.dir());
    named.node.name = Some(name);
    node_name::resolve_and_save(&named)?;
    Ok(std::fs::rename(staged.dir().join(NODE_FILE), machine.data_dir.join(NODE_FILE))?)
}

fn advance_epoch(machine: &MachineConfig, staged: &Staged) -> Result<(), Failure> {
    // An etcd snapshot contains no PKI, so the recovery epochs (fencing timestamps) are written to the data
    // directory instead of the staging directory.
    let target = if staged.manifest().is_some() { staged.dir() } else { &machine.data_dir };
    fence::add_epochs(target, fence::read_epochs(&machine.data_dir)?)?;
    fence::advance(target, Timestamp::now()).map(drop)
}
