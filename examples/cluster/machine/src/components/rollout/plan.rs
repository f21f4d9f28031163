//! Plans a rollout of settings, and advances any rollout. Does no I/O.

use std::time::Duration;

use jiff::Timestamp;

use super::verdict::REVERT_TIME;
use crate::components::health::printable;
use crate::resolve::rollout::SWITCH_TOGETHER;
use crate::state::rollout::{Change, NodeFacts, Phase, Rollout, TrialState};

/// The time beyond a machine's own timeout, in which it can report the cause.
pub(crate) const REPORT_DELAY: Duration = Duration::from_secs(30);
/// A rollout that has stalled for this long does not resume.
const MAX_STALL: Duration = Duration::from_secs(3600);
/// The settings with which one machine can cut off another.
const ADDRESS_SETTINGS: [&str; 2] = ["virtual-ip", "load-balancer-range"];

/// A change needs all machines at once, but one of them runs a release without rollouts.
#[derive(Debug, thiserror::Error)]
#[error("all machines must switch together, and node {node} needs an upgrade for that")]
pub(crate) struct OutdatedNode {
    node: String,
}

/// Orders the machines: the origin, the other control plane nodes, and the workers.
pub(crate) fn settings(
    id: String,
    change: Change,
    origin: &str,
    nodes: &[NodeFacts],
) -> Result<Rollout, OutdatedNode> {
    let others = nodes.iter().filter(|node| node.is_machine && node.name != origin);
    let (mut included, skipped): (Vec<_>, Vec<_>) =
        others.partition(|node| node.is_ready && node.report.is_some());
    included.sort_by_key(|node| (!node.is_control_plane, &node.name));

    // A node that is skipped although it is Ready has no report, so its release has no rollouts.
    let is_together = change.sets_any(&SWITCH_TOGETHER);
    if is_together && let Some(outdated) = skipped.iter().find(|node| node.is_ready) {
        return Err(OutdatedNode { node: outdated.name.clone() });
    }

    let mut names = vec![origin.to_owned()];
    names.extend(included.iter().map(|node| node.name.clone()));
    let batches = if is_together { vec![names] } else { names.into_iter().map(|name| vec![name]).collect() };

    Ok(Rollout {
        id,
        change,
        origin: origin.to_owned(),
        batches,
        step: 0,
        skipped: skipped.iter().map(|node| node.name.clone()).collect(),
        guards_quorum: false,
        phase: Phase::Running,
        updated: Timestamp::UNIX_EPOCH,
    })
}

/// Returns the reason why a running rollout must not go on, whatever the machines report.
pub(super) fn expiry(
    rollout: &Rollout,
    last_recovery: Option<Timestamp>,
    now: Timestamp,
) -> Option<&'static str> {
    // A recovery in the future comes from a wrong clock, and would stop every rollout.
    if last_recovery.is_some_and(|time| rollout.updated < time && time <= now) {
        return Some("the cluster was restored or recovered");
    }

    // The conversion fails for an update in the future, which is no stall.
    if let Ok(age) = Duration::try_from(now.duration_since(rollout.updated))
        && age > rollout.change.timeout() + MAX_STALL
    {
        return Some("it has made no progress for an hour");
    }
    None
}

/// Returns the next state of a running rollout, whose current step has taken `waited`, or `None` to wait.
pub(super) fn advance(rollout: &Rollout, nodes: &[NodeFacts], waited: Duration) -> Option<Rollout> {
    // Machines that are done count too, since one may fail after its turn. A deleted Node does not.
    let names = rollout.done().chain(rollout.current()).filter(|name| !rollout.skipped.contains(*name));
    let reached: Vec<&NodeFacts> =
        names.filter_map(|name| nodes.iter().find(|node| node.name == *name)).collect();

    for node in &reached {
        if let Some(TrialState::Failed(cause)) = node.state_in(&rollout.id) {
            return Some(rollout.stopped(format!("node {}: {}", node.name, printable(cause))));
        }
    }

    let mut next = rollout.clone();
    if let Some(node) = reached.iter().find(|node| is_excused(rollout, node)) {
        next.skipped.insert(node.name.clone());
        return Some(next);
    }

    // A machine that is cut off has reverted by now, and the others must not disagree with it for long.
    let has_reverted = rollout.change.settings().is_some() && waited > REVERT_TIME;
    if has_reverted && let Some(node) = reached.iter().find(|node| node.is_silent) {
        return Some(rollout.stopped(format!("node {} did not return", node.name)));
    }

    let mut waits_for = reached.iter().find_map(|node| obstacle(rollout, node));
    if waits_for.is_none() && rollout.current().is_empty() {
        waits_for = Some(format!("node {} did not commit it", rollout.origin));
    }
    if let Some(cause) = waits_for {
        let has_timed_out = waited > rollout.change.timeout() + REPORT_DELAY;
        return if has_timed_out { Some(rollout.stopped(cause)) } else { None };
    }

    // An upgrade is complete after its last machine. Settings are complete once the origin has committed them.
    next.step += 1;
    if next.current().is_empty() && next.change.settings().is_none() {
        next.phase = Phase::Complete;
    }
    Some(next)
}

/// Whether a node cannot try a setting because of a fault that the setting has not caused.
fn is_excused(rollout: &Rollout, node: &NodeFacts) -> bool {
    if rollout.change.settings().is_none() || node.name == rollout.origin {
        return false;
    }

    match node.state_in(&rollout.id) {
        Some(state) => matches!(state, TrialState::Blocked(_)),
        None => !node.is_ready && !rollout.change.sets_any(&ADDRESS_SETTINGS),
    }
}

/// Describes why the rollout cannot move past `node`. The text becomes the cause of the stop after a timeout.
fn obstacle(rollout: &Rollout, node: &NodeFacts) -> Option<String> {
    match node.state_in(&rollout.id) {
        Some(TrialState::Healthy) if !node.is_silent => None,
        Some(TrialState::Blocked(cause)) => Some(format!("node {}: {}", node.name, printable(cause))),
        Some(_) => Some(format!("node {} did not return", node.name)),
        None => Some(format!("node {} does not respond", node.name)),
    }
}
