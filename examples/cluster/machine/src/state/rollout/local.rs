//! A machine's part in a rollout, with which it reverts while it is cut off.

use std::collections::BTreeSet;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use serde::{Deserialize, Serialize};

use super::cached_nodes::CachedNodes;
use super::{Change, TrialState, describe};
use crate::config::settings::DeclaredSettings;

pub(crate) const FILE: &str = "rollout.json";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct LocalRollout {
    /// The reasons of the machine's conditions before the trial. They do not fail it.
    pub(crate) earlier_faults: BTreeSet<String>,
    /// The services that worked before the trial, by the reason of their fault. Only these can fail it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) working_services: BTreeSet<String>,
    pub(crate) trial: Option<Trial>,
    /// The changes that this machine's configuration still requests, and that are not tried again.
    pub(crate) rejected: Vec<Rejection>,
    /// The ID of the last rollout that added a rejection. It adds none again after a retry.
    pub(crate) rejected_rollout: Option<String>,
    /// The requested changes that wait for the running rollout. A start does not try them.
    pub(crate) postponed: DeclaredSettings,
    /// The Nodes that a control plane node saw last.
    pub(crate) nodes: CachedNodes,
}

/// A change that the machine runs with before the cluster has accepted it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Trial {
    /// The rollout's ID. `None` until the origin has stored its rollout.
    pub(crate) id: Option<String>,
    pub(crate) change: Change,
    /// Whether this machine's configuration requests the change.
    pub(crate) is_own: bool,
    pub(crate) state: TrialState,
    /// The number of starts that have not ended in good health.
    pub(crate) starts: u32,
    /// The fingerprint of the binary that an upgrade starts. Two builds may have the same version.
    pub(crate) binary: Option<String>,
}

impl Trial {
    /// Creates the trial of a change that this machine requests.
    pub(crate) fn own(change: Change) -> Self {
        Self { id: None, change, is_own: true, state: TrialState::Trying, starts: 0, binary: None }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{} is rejected: {cause}", describe(values))]
pub(crate) struct Rejection {
    pub(crate) values: DeclaredSettings,
    pub(crate) cause: String,
}

/// Describes a change of settings that this machine requests, but that has been rejected.
pub fn rejected_settings(data_dir: &Path) -> Option<String> {
    LocalRollout::read(data_dir).rejected.first().map(Rejection::to_string)
}

impl LocalRollout {
    /// Reads the record. Without a readable one, the machine runs with the cluster's committed settings.
    pub(crate) fn read(dir: &Path) -> Self {
        json_file::read(&dir.join(FILE)).ok().flatten().unwrap_or_default()
    }

    /// Whether the stored record still equals this one.
    pub(crate) fn is_stored_in(&self, dir: &Path) -> bool {
        serde_json::to_vec(self).ok() == serde_json::to_vec(&Self::read(dir)).ok()
    }

    /// Edits the record, and writes it if it has changed.
    pub(crate) fn update(dir: &Path, edit: impl FnOnce(&mut Self)) -> Result<Self, Failure> {
        let before = Self::read(dir);
        let mut local = before.clone();
        edit(&mut local);

        if serde_json::to_vec(&local)? == serde_json::to_vec(&before)? {
            return Ok(local);
        }

        let path = dir.join(FILE);
        let ends_trial = before.trial_values().is_some_and(|values| local.trial_values() != Some(values));
        match json_file::write(&path, &local) {
            // The old values must not stay in force. A full disk still allows a removal, which may also make room.
            Err(_) if ends_trial => {
                json_file::remove(&path)?;
                json_file::write(&path, &local)?;
            }
            written => written?,
        }
        Ok(local)
    }

    /// Returns the trial, unless it has failed.
    pub(crate) fn active_trial(&self) -> Option<&Trial> {
        self.trial.as_ref().filter(|trial| !matches!(trial.state, TrialState::Failed(_)))
    }

    /// Whether the machine may have a change whose rollout has not been stored yet.
    pub(crate) fn has_pending_change(&self) -> bool {
        !self.postponed.is_empty() || self.active_trial().is_some_and(|trial| trial.id.is_none())
    }

    /// Returns the values that take the place of the committed ones.
    pub(crate) fn trial_values(&self) -> Option<&DeclaredSettings> {
        self.active_trial()?.change.settings()
    }

    /// Ends the trial. Its values are rejected if they are this machine's.
    pub(crate) fn fail(&mut self, cause: &str) {
        let Some(trial) = self.active_trial().cloned() else { return };
        if trial.is_own
            && let Some(values) = trial.change.settings()
        {
            self.rejected.push(Rejection { values: values.clone(), cause: cause.to_owned() });
            self.rejected_rollout.clone_from(&trial.id);
        }
        self.trial = Some(Trial { state: TrialState::Failed(cause.to_owned()), ..trial });
    }

    /// Whether `node` is the only machine, which commits its settings without a rollout.
    pub(crate) fn is_only_machine(&self, node: &str) -> bool {
        self.nodes.iter().all(|other| other.name == node || !other.is_machine)
    }
}
