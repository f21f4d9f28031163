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

pub(crate) struct Proposal {
    pub(crate) node: String,
    pub(crate) committed: ResolvedSettings,
    pub(crate) requested: ResolvedSettings,
    /// The invalid values, which `requested` leaves out.
    pub(crate) invalid: Vec<Rejection>,
}

impl Proposal {
    pub(crate) fn new(spec: &SettingsSpec, stored: &PublishedSettings) -> Self {
        let requested = desired(spec, Some(stored.clone())).0.settings();
        let invalid = spec.sources.rejections(&declared_earlier(spec, stored));
        Self { node: spec.node.name.clone(), committed: stored.settings(), requested, invalid }
    }

    pub(crate) fn changes(&self) -> DeclaredSettings {
        self.requested.changes_from(&self.committed)
    }

    /// Returns the rollouts that are still to come. Settings that switch together get their own, so that the others
    /// are tried on one machine first.
    pub(crate) fn rollouts(&self, local: &LocalRollout) -> Vec<DeclaredSettings> {
        let is_rejected =
            |name: &String| local.rejected.iter().any(|rejection| rejection.values.contains_key(name));
        let is_split = || !local.is_only_machine(&self.node);

        let open = self.changes().into_iter().filter(|(name, _)| !is_rejected(name));
        let (together, in_turn): (DeclaredSettings, DeclaredSettings) =
            open.partition(|(name, _)| SWITCH_TOGETHER.contains(&name.as_str()) && is_split());
        [in_turn, together].into_iter().filter(|values| !values.is_empty()).collect()
    }

    /// Forgets the rejections and the trial that the machine no longer requests, and rejects what fails the checks.
    pub(crate) fn review(&self, local: &mut LocalRollout, headroom: &[Headroom]) {
        let changes = self.changes();
        local.rejected.retain(|rejection| includes(&changes, &rejection.values));
        local.rejected.splice(..0, self.invalid.iter().cloned());

        let requested = self.requested.values();
        let is_withdrawn =
            |trial: &Trial| trial.change.settings().is_some_and(|values| !includes(&requested, values));
        local.trial.take_if(|trial| trial.id.is_none() || (trial.is_own && is_withdrawn(trial)));
        if local.trial.is_some() {
            return;
        }

        for values in self.rollouts(local) {
            let new = self.committed.with_values(&values);
            if let Err(cause) = check(&self.committed, &new, &local.nodes, (&self.node, headroom)) {
                local.rejected.push(Rejection { values, cause });
            }
        }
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
        if local.postponed == self.changes() {
            return;
        }

        let Some(values) = self.rollouts(local).into_iter().next() else { return };
        local.trial.get_or_insert(Trial::own(Change::Settings(values)));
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
        let merged = serde_json::Value::from_iter(self.values().into_iter().chain(values.clone()));
        serde_json::from_value(merged).unwrap_or_else(|_| self.clone())
    }
}
