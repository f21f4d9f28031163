//! The difference between a control plane node's requested settings and the cluster's.

use super::check;
use crate::config::ResolvedSettings;
use crate::config::settings::DeclaredSettings;
use crate::host::headroom::Headroom;
use crate::resolve::settings::{SettingsSpec, declared_earlier, desired};
use crate::state::rollout::{Change, LocalRollout, Phase, Rejection, Rollout, Trial};
use crate::state::settings::PublishedSettings;

/// The settings on which all machines must agree.
pub(crate) const SWITCH_TOGETHER: [&str; 3] =
    ["pod-network", "load-balancer-range", "load-balancer-on-nodes"];

/// The settings that a control plane node wants the cluster to have.
pub(crate) struct Proposal {
    pub(crate) node: String,
    /// The settings that the cluster has accepted.
    pub(crate) committed: ResolvedSettings,
    /// The committed settings, merged with this node's configuration.
    pub(crate) requested: ResolvedSettings,
    /// The invalid values, which `requested` leaves out.
    pub(crate) invalid: Vec<Rejection>,
}

impl Proposal {
    pub(crate) fn new(spec: &SettingsSpec, stored: &PublishedSettings) -> Self {
        let (merged, _) = desired(spec, Some(stored.clone()));
        Self {
            node: spec.node.name.clone(),
            committed: stored.settings(),
            requested: merged.settings(),
            invalid: spec.sources.rejections(&declared_earlier(spec, stored)),
        }
    }

    /// Returns the requested values that differ from the committed ones.
    pub(crate) fn changes(&self) -> DeclaredSettings {
        self.requested.changes_from(&self.committed)
    }

    /// Returns the rollouts that are still to come. Settings that switch together get their own, so that the others
    /// are tried on one machine first.
    pub(crate) fn rollouts(&self, local: &LocalRollout) -> Vec<DeclaredSettings> {
        let mut in_turn = DeclaredSettings::new();
        let mut together = DeclaredSettings::new();

        for (name, value) in self.changes() {
            if local.rejected.iter().any(|rejection| rejection.values.contains_key(&name)) {
                continue;
            }

            if SWITCH_TOGETHER.contains(&name.as_str()) && !local.is_only_machine(&self.node) {
                together.insert(name, value);
            } else {
                in_turn.insert(name, value);
            }
        }
        [in_turn, together].into_iter().filter(|values| !values.is_empty()).collect()
    }

    /// Forgets the rejections and the trial that the machine no longer requests, and rejects what fails the checks.
    pub(crate) fn review(&self, local: &mut LocalRollout, headroom: &[Headroom]) {
        let changes = self.changes();
        local.rejected.retain(|rejection| includes(&changes, &rejection.values));
        local.rejected.splice(..0, self.invalid.iter().cloned());

        // A trial that belongs to a stored rollout goes on. Any other must pass the checks again.
        if let Some(trial) = &local.trial
            && trial.id.is_some()
            && !self.has_withdrawn(trial)
        {
            return;
        }
        local.trial = None;

        for values in self.rollouts(local) {
            let new = self.committed.with_values(&values);
            if let Err(error) = check(&self.committed, &new, &local.nodes, &self.node, headroom) {
                local.rejected.push(Rejection { values, cause: error.to_string() });
            }
        }
    }

    /// Whether `trial` has settings that this machine once requested, and has dropped from its configuration.
    fn has_withdrawn(&self, trial: &Trial) -> bool {
        let Some(values) = trial.change.settings() else { return false };
        trial.is_own && !includes(&self.requested.values(), values)
    }

    /// Rejects the values of a stopped rollout if this machine requests them too. Otherwise control plane nodes with
    /// the same configuration would each repeat a failed or aborted rollout.
    pub(crate) fn adopt_rejection(&self, local: &mut LocalRollout, rollout: &Rollout) {
        let (Change::Settings(values), Phase::Stopped(cause)) = (&rollout.change, &rollout.phase) else {
            return;
        };
        let is_known = local.rejected_rollout.as_ref() == Some(&rollout.id);
        if is_known || rollout.is_withdrawn() || !includes(&self.changes(), values) {
            return;
        }

        local.rejected.retain(|rejection| rejection.values != *values);
        local.rejected.push(Rejection { values: values.clone(), cause: cause.clone() });
        local.rejected_rollout = Some(rollout.id.clone());
    }

    /// Makes the next rollout the machine's trial, unless it has one or the changes are postponed.
    pub(crate) fn stage(&self, local: &mut LocalRollout) {
        if local.trial.is_some() || local.postponed == self.changes() {
            return;
        }

        if let Some(values) = self.rollouts(local).into_iter().next() {
            local.trial = Some(Trial::own(Change::Settings(values)));
        }
    }
}

fn includes(all: &DeclaredSettings, part: &DeclaredSettings) -> bool {
    part.iter().all(|(name, value)| all.get(name) == Some(value))
}

impl ResolvedSettings {
    pub(crate) fn changes_from(&self, old: &Self) -> DeclaredSettings {
        let old = old.values();
        self.values().into_iter().filter(|(name, value)| old.get(name) != Some(value)).collect()
    }

    /// Replaces some settings. Values that this release cannot read change nothing.
    pub(crate) fn with_values(&self, values: &DeclaredSettings) -> Self {
        let merged = self.values().into_iter().chain(values.clone()).collect::<serde_json::Value>();
        serde_json::from_value(merged).unwrap_or_else(|_| self.clone())
    }
}
