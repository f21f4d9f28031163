//! Executes the steps of a restore.

use jiff::Timestamp;
use kube_cluster_backup::Restore as Staged;
use kube_cluster_compose::Failure;

use super::config_file;
use super::facts::NODE_FILE;
use super::plan::RestoreStep;
use crate::components::control_plane::version;
use crate::components::static_pods::ROLES;
use crate::config::MachineConfig;
use crate::procedures::recover::stop_static_pods;
use crate::procedures::report::Reporter;
use crate::state::history::{self, DataDirState};
use crate::state::{fence, former_join, node_name, settings};

/// The files that tie the machine to its former cluster. `joined.json` is moved first, because without the HA
/// membership record it would mark the machine as a worker.
const MEMBERSHIP_FILES: [&str; 5] =
    ["joined.json", "control-plane.json", "kubelet/pki", settings::CACHE_FILE, version::FILE];

pub(super) struct RestoreExecutor {
    machine: MachineConfig,
    /// The staged backup. `None` once it is installed.
    staged: Option<Staged>,
}

impl RestoreExecutor {
    pub(super) fn new(machine: MachineConfig, staged: Staged) -> Self {
        Self { machine, staged: Some(staged) }
    }

    pub(super) async fn apply(&mut self, step: RestoreStep, reporter: &Reporter) -> Result<(), Failure> {
        let machine = &self.machine;
        let dir = &self.machine.data_dir;
        let staged = self.staged.as_mut().ok_or("the backup is installed already");
        match step {
            RestoreStep::ExpectStore => expect_store(machine)?,
            RestoreStep::KeepNodeName(name) => keep_node_name(machine, staged?, name)?,
            RestoreStep::KeepJoinSettings => former_join::save_former_settings(machine)?,
            RestoreStep::KeepOwnConfig => config_file::set_aside(staged?.dir(), dir, reporter)?,
            RestoreStep::CommentOutOwnKeys(keys) => config_file::comment_out(dir, &keys, reporter)?,
            RestoreStep::CommentOutBackupKeys(keys) => {
                config_file::comment_out(staged?.dir(), &keys, reporter)?
            }
            RestoreStep::StopStaticPods => stop_static_pods(machine, &ROLES).await?,
            RestoreStep::SetStoreAside => staged?.set_aside(&["store", "rocksdb"])?,
            RestoreStep::SetMembershipAside => {
                let manifests = ROLES.map(|role| format!("manifests/{role}.yaml.old"));
                staged?.set_aside(&Vec::from_iter(
                    manifests.iter().map(String::as_str).chain(MEMBERSHIP_FILES),
                ))?;
            }
            RestoreStep::SetDamagedAside(files) => staged?.set_aside(&files)?,
            RestoreStep::AdvanceEpoch => advance_epoch(machine, staged?)?,
            RestoreStep::Install => {
                if let Some(kept) =
                    self.staged.take().map(|staged| staged.install(&[])).transpose()?.flatten()
                {
                    reporter.say(&format!("what it replaces is in {}", kept.display()));
                }
            }
            RestoreStep::ResetState => reset_state(machine)?,
        }
        Ok(())
    }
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
