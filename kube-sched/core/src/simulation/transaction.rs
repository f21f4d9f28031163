//! Changes that are tried first, and leave no trace unless they are kept.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::Simulation;
use super::budgets::Budget;
use crate::framework::Profile;
use crate::framework::plugin::fork_plugin;
use crate::plugins::{DynamicResources, VolumeBinding};
use crate::{NodeInfo, PodInfo};

/// Where the plugins of a simulation keep what they reserve, which decides how a trial is undone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PluginState {
    /// Only in the snapshot's volumes and devices, which the journal restores.
    InSnapshot,
    /// Also in plugins or elsewhere in the snapshot, so a trial needs a fork.
    Forkable,
    /// Also in this plugin, which provides no copy, so no trial is possible.
    Unforkable(&'static str),
}

impl PluginState {
    pub(super) fn of(profiles: &[Profile]) -> Self {
        let mut state = Self::InSnapshot;
        for plugin in profiles.iter().flat_map(|profile| &profile.plugins).map(|enabled| &enabled.plugin) {
            let Some(forked) = fork_plugin(plugin) else { return Self::Unforkable(plugin.name()) };

            // A plugin without state is its own fork.
            let has_own_state = !Arc::ptr_eq(&forked, plugin);
            // Reserve may change any part of the snapshot. Only the changes of these two are known to be undone.
            let is_journaled = plugin.as_reserve().is_none()
                || matches!(plugin.name(), VolumeBinding::NAME | DynamicResources::NAME);
            if has_own_state || !is_journaled {
                state = Self::Forkable;
            }
        }
        state
    }
}

/// An entry of the journal: the step that reverts one change to the snapshot.
#[derive(Debug, Clone)]
pub(super) enum Undo {
    RemovePod(Arc<str>),
    /// The position among the pods of its node breaks ties between preemption victims.
    RestorePod {
        pod: Arc<PodInfo>,
        position: usize,
    },
    RestoreNode(Arc<NodeInfo>),
    RemoveClaim(Arc<str>),
    RestoreClaim(Arc<PersistentVolumeClaim>),
    RemoveVolume(Arc<str>),
    RestoreVolume(Arc<PersistentVolume>),
    PublishBudget(Arc<Budget>),
}

impl Simulation {
    /// Runs `change`, and keeps its effects on the cluster and on the plugins only if `keep` accepts its result.
    pub(super) fn transaction<T>(&mut self, change: impl Fn(&mut Self) -> T, keep: impl Fn(&T) -> bool) -> T {
        if self.plugin_state != PluginState::InSnapshot {
            // A change that is kept runs twice. Adopting the fork would leave the caller with stale plugins.
            let mut trial = self.fork();
            let result = change(&mut trial);
            if !keep(&result) {
                self.warnings = trial.warnings;
                return result;
            }
        }
        self.undo_unless(change, keep)
    }

    /// Runs `change`, and undoes its effects on the cluster unless `keep` accepts its result. A fork would copy a shard
    /// of each index for every pod that moves.
    pub(super) fn undo_unless<T>(
        &mut self,
        change: impl FnOnce(&mut Self) -> T,
        keep: impl FnOnce(&T) -> bool,
    ) -> T {
        // Only the writes of a control plane bypass the journal. Holding the storage makes the first write copy it all.
        let storage =
            if self.control_plane.is_some() { Some(Arc::clone(&self.engine.snapshot.storage)) } else { None };
        let devices = Arc::clone(&self.engine.snapshot.devices);
        let seed = self.engine.rng.get_seed();
        let pending = Arc::clone(&self.pending);
        let reservations = self.reservations.clone();
        let pod_limits = self.pod_limits.clone();
        let unhealthy = self.unhealthy.clone();
        let healthy_changes = self.healthy_changes.clone();
        let control_plane = self.control_plane.clone();

        let outer = self.journal.replace(Vec::new());
        let result = change(self);
        let journal = std::mem::replace(&mut self.journal, outer).unwrap_or_default();
        if keep(&result) {
            if let Some(outer) = &mut self.journal {
                outer.extend(journal);
            }
            return result;
        }

        // The counts come first, because undoing a budget's change publishes them.
        self.healthy_changes = healthy_changes;
        for undo in journal.into_iter().rev() {
            self.undo(undo);
        }
        if let Some(storage) = storage {
            self.engine.snapshot.storage = storage;
        }
        self.engine.snapshot.devices = devices;
        self.engine.rng.seed(seed);
        self.pending = pending;
        self.reservations = reservations;
        self.pod_limits = pod_limits;
        self.unhealthy = unhealthy;
        self.control_plane = control_plane;
        result
    }

    fn undo(&mut self, undo: Undo) {
        let snapshot = &mut self.engine.snapshot;
        match undo {
            Undo::RemovePod(key) => snapshot.remove_pod(&key),
            Undo::RestorePod { pod, position } => snapshot.restore_pod(pod, position),
            Undo::RestoreNode(node) => {
                snapshot.upsert_node(node);
            }
            Undo::RemoveClaim(key) => snapshot.storage_mut().remove_claim(&key),
            Undo::RestoreClaim(claim) => snapshot.storage_mut().upsert_claim(Arc::unwrap_or_clone(claim)),
            Undo::RemoveVolume(name) => snapshot.storage_mut().remove_volume(&name),
            Undo::RestoreVolume(volume) => snapshot.storage_mut().upsert_volume(Arc::unwrap_or_clone(volume)),
            Undo::PublishBudget(budget) => self.publish_budget(&budget),
        }
    }

    pub(super) fn record(&mut self, undo: Undo) {
        if let Some(journal) = &mut self.journal {
            journal.push(undo);
        }
    }
}
