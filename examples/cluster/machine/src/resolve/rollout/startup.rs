//! Applies the rollout record of the data directory at a start.

use kube_cluster_compose::Failure;

use super::Proposal;
use crate::config::{MachineConfig, ResolvedSettings, StoreChoice};
use crate::host::headroom::{self, Headroom};
use crate::host::local_node::LocalNode;
use crate::resolve::settings::{SettingSources, SettingsSpec};
use crate::state::joined::JoinRecord;
use crate::state::rollout::{LocalRollout, Rejection};
use crate::state::settings::{PublishedSettings, cached};

/// Returns the settings that a control plane node starts with. It is the first machine to try its own change, and
/// does not wait for the API server, which the change may be meant to repair.
pub(crate) fn stage(spec: &SettingsSpec, stored: &PublishedSettings) -> ResolvedSettings {
    let dir = &spec.node.data_dir;
    let proposal = Proposal::new(spec, stored);

    let staged = LocalRollout::update(dir, |local| {
        proposal.review(local, &headroom(&spec.node));
        proposal.stage(local);
    });
    if let Err(error) = staged {
        tracing::warn!(%error, "failed to save the changed settings; they are postponed");
    }
    with_trial(proposal.committed, &LocalRollout::read(dir))
}

/// Applies the values of the machine's trial, if it has one, to the committed settings.
pub(crate) fn with_trial(committed: ResolvedSettings, local: &LocalRollout) -> ResolvedSettings {
    match local.trial_values() {
        Some(values) => committed.with_values(values),
        None => committed,
    }
}

/// Measures the host, unless its pods are simulated.
pub(crate) fn headroom(node: &LocalNode) -> Vec<Headroom> {
    if node.runs_pods() { headroom::measure(&node.data_dir) } else { Vec::new() }
}

/// Returns the changes that the next start would reject, given the Nodes that the machine saw last.
pub(crate) fn rejections(requested: &MachineConfig) -> Result<Vec<Rejection>, Failure> {
    let Some((proposal, headroom)) = preview(requested)? else { return Ok(Vec::new()) };
    let mut local = LocalRollout { trial: None, ..LocalRollout::read(&requested.data_dir) };
    proposal.review(&mut local, &headroom);
    Ok(local.rejected)
}

/// Returns the proposal of the next start, with this host's headroom. A worker and a new cluster have none.
pub(crate) fn preview(requested: &MachineConfig) -> Result<Option<(Proposal, Vec<Headroom>)>, Failure> {
    let dir = &requested.data_dir;
    let Some(stored) = cached(dir)? else { return Ok(None) };

    // With an in-memory store, every start creates a new cluster.
    if requested.control_plane.store == StoreChoice::Memory {
        return Ok(None);
    }

    let machine = MachineConfig::stored(dir)?;
    let sources = SettingSources::new(requested, JoinRecord::read(dir)?.map(|joined| joined.settings));
    let spec = SettingsSpec::new(&machine, &LocalNode::detect(&machine), sources);
    Ok(Some((Proposal::new(&spec, &stored), headroom(&spec.node))))
}
