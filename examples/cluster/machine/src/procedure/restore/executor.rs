//! Applies the steps of a restore.

use jiff::Timestamp;
use kube_cluster_backup::Restore as Staged;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;

use super::config_file;
use super::facts::NODE_FILE;
use super::plan::Step;
use crate::maintenance::state::{self, State};
use crate::procedure::recover::stop_static_pods;
use crate::static_pods::ROLES;
use crate::{MachineConfig, fence, join, node_name, settings, version};

/// The records of the machine's former cluster. `joined.json` goes first: without a membership it would mean a worker.
const MEMBERSHIP: [&str; 5] =
    ["joined.json", "control-plane.json", "kubelet/pki", settings::CACHE_FILE, version::FILE];

pub(super) struct Executor {
    machine: MachineConfig,
    /// Until it is installed.
    staged: Option<Staged>,
}

impl Executor {
    pub(super) fn new(machine: MachineConfig, staged: Staged) -> Self {
        Self { machine, staged: Some(staged) }
    }

    pub(super) async fn apply(&mut self, step: Step) -> Result<(), Failure> {
        let (machine, dir) = (&self.machine, &self.machine.data_dir);
        let staged = self.staged.as_mut().ok_or("the backup is installed already");
        match step {
            Step::ExpectStore => expect_store(machine)?,
            Step::KeepNodeName(name) => keep_node_name(machine, staged?, name)?,
            Step::KeepJoinSettings => join::keep_settings(machine)?,
            Step::KeepOwnConfig => config_file::set_aside(staged?.dir(), dir)?,
            Step::CommentOutOwnKeys(keys) => config_file::comment_out(dir, &keys)?,
            Step::CommentOutBackupKeys(keys) => config_file::comment_out(staged?.dir(), &keys)?,
            Step::StopStaticPods => stop_static_pods(machine, &ROLES).await?,
            Step::SetStoreAside => staged?.set_aside(&["store", "rocksdb"])?,
            Step::SetMembershipAside => {
                let manifests = ROLES.map(|role| format!("manifests/{role}.yaml.old"));
                staged?.set_aside(&Vec::from_iter(manifests.iter().map(String::as_str).chain(MEMBERSHIP)))?;
            }
            Step::SetDamagedAside(files) => staged?.set_aside(&files)?,
            Step::AdvanceEpoch => advance_epoch(machine, staged?)?,
            Step::Install => {
                if let Some(kept) =
                    self.staged.take().map(|staged| staged.install(&[])).transpose()?.flatten()
                {
                    Progress::new().say(&format!("what it replaces is in {}", kept.display()));
                }
            }
            Step::ResetState => reset_state(machine)?,
        }
        Ok(())
    }
}

/// A state that cannot be read stays: it already keeps the machine from starting.
fn expect_store(machine: &MachineConfig) -> Result<(), Failure> {
    let Ok(mut state) = State::read(&machine.data_dir) else { return Ok(()) };
    state.has_store = true;
    state.write(&machine.data_dir)
}

fn reset_state(machine: &MachineConfig) -> Result<(), Failure> {
    let mut state = State::default();
    (state.has_store, state.program) = (true, state::program());
    state.write(&machine.data_dir)
}

/// The restored certificates may name another node. The record is made in the staging directory, which has no damaged files.
fn keep_node_name(machine: &MachineConfig, staged: &Staged, name: String) -> Result<(), Failure> {
    let mut named = MachineConfig::new(staged.dir());
    named.node.name = Some(name);
    node_name::settle(&mut named)?;
    Ok(std::fs::rename(staged.dir().join(NODE_FILE), machine.data_dir.join(NODE_FILE))?)
}

fn advance_epoch(machine: &MachineConfig, staged: &Staged) -> Result<(), Failure> {
    // An etcd snapshot brings no PKI.
    let target = if staged.manifest().is_some() { staged.dir() } else { &machine.data_dir };
    fence::add_epochs(target, fence::read_epochs(&machine.data_dir)?)?;
    fence::advance(target, Timestamp::now()).map(drop)
}
