//! Plans an upgrade from the machines' checks of their installed binaries. Does no I/O.

use jiff::Timestamp;
use kube_cluster_programs::failure::Refusal;

use crate::components::health::{Reason, printable};
use crate::state::rollout::{Change, InstalledBinary, NodeFacts, Phase, Rollout};

pub(super) struct UpgradeFacts {
    /// The ID of the check, and of the rollout that follows it.
    pub(super) id: String,
    /// The node on which the command runs. Its installed binary is the target.
    pub(super) origin: String,
    pub(super) nodes: Vec<NodeFacts>,
    pub(super) timeout_seconds: u32,
    pub(super) force: bool,
}

/// Returns the rollout, still without its backup. It has no batches if all machines run their installed binaries.
pub(super) fn plan(facts: &UpgradeFacts) -> Result<Rollout, Refusal> {
    let machines = facts.nodes.iter().filter(|node| node.is_machine);
    let (mut checked, absent): (Vec<_>, Vec<_>) = machines.partition(|node| node.binary(&facts.id).is_some());

    let build = target_binary(facts)?.build.clone();
    let problems: Vec<_> = checked.iter().filter_map(|node| describe_problem(node, &build, facts)).collect();
    if !problems.is_empty() {
        return Err(Refusal::Final(problems.join("; ")));
    }

    if !facts.force {
        if !absent.is_empty() {
            let causes: Vec<_> = absent.iter().map(|node| describe_absence(node)).collect();
            return Err(Refusal::NeedsForce(format!("{}; --force skips such machines", causes.join("; "))));
        }
        if let Some(node) = checked.iter().find(|node| is_upgraded(node, facts) && !node.is_ready) {
            let cause = format!("node {} runs {build}, and is not Ready", node.name);
            return Err(Refusal::NeedsForce(format!("{cause}; --force upgrades the others anyway")));
        }
    }

    checked.retain(|node| !is_upgraded(node, facts));
    checked.sort_by_key(|&node| UpgradeOrder::of(node, facts));

    Ok(Rollout {
        id: facts.id.clone(),
        change: Change::Binary { build, backup: String::new(), timeout_seconds: facts.timeout_seconds },
        origin: facts.origin.clone(),
        batches: checked.iter().map(|node| vec![node.name.clone()]).collect(),
        step: 0,
        skipped: absent.iter().map(|node| node.name.clone()).collect(),
        guards_quorum: !absent.iter().any(|node| node.is_control_plane),
        phase: Phase::Running,
        updated: Timestamp::UNIX_EPOCH,
    })
}

/// A node's position in an upgrade. The fields are compared in order, and `false` goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct UpgradeOrder<'a> {
    is_worker: bool,
    /// A member that is down goes first, which keeps the quorum.
    is_store_up: bool,
    /// Then comes the machine where the operator is.
    is_remote: bool,
    name: &'a str,
}

impl<'a> UpgradeOrder<'a> {
    fn of(node: &'a NodeFacts, facts: &UpgradeFacts) -> Self {
        let is_remote = node.name != facts.origin;
        Self {
            // The command runs on a control plane node, whose Node may lack the label.
            is_worker: !node.is_control_plane && is_remote,
            is_store_up: !node.faults.contains(Reason::StoreUnavailable.row().name),
            is_remote,
            name: &node.name,
        }
    }
}

/// Returns the binary that is installed on the machine where the command runs.
pub(super) fn target_binary(facts: &UpgradeFacts) -> Result<&InstalledBinary, Refusal> {
    let Some(origin) = facts.nodes.iter().find(|node| node.name == facts.origin) else {
        return Err(Refusal::Final(format!("the cluster has no Node {}", facts.origin)));
    };
    installed(origin, facts)
}

fn installed<'n>(node: &'n NodeFacts, facts: &UpgradeFacts) -> Result<&'n InstalledBinary, Refusal> {
    match node.binary(&facts.id) {
        Some(Ok(binary)) => Ok(binary),
        Some(Err(cause)) => Err(Refusal::Final(printable(&format!("node {}: {cause}", node.name)))),
        None => Err(Refusal::Final(describe_absence(node))),
    }
}

fn is_upgraded(node: &NodeFacts, facts: &UpgradeFacts) -> bool {
    installed(node, facts).is_ok_and(|binary| binary.is_running)
}

/// Describes why a node cannot be upgraded to the build `target`, if it cannot.
fn describe_problem(node: &NodeFacts, target: &str, facts: &UpgradeFacts) -> Option<String> {
    match installed(node, facts) {
        Ok(binary) if binary.build == target => None,
        Ok(InstalledBinary { path, build, .. }) => {
            Some(printable(&format!("node {}: {path} is {build}, not {target}", node.name)))
        }
        Err(refusal) => Some(refusal.to_string()),
    }
}

/// Describes why a node has not checked its binary.
fn describe_absence(node: &NodeFacts) -> String {
    match node.report {
        Some(_) => format!("node {} does not respond", node.name),
        None => format!(
            "node {} runs a release without rollouts: restart it with the new binary by hand",
            node.name
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::procedures::testing::checked_text;
    use crate::state::rollout::{BinaryCheck, NodeReport};

    /// Plans on `cp2`. Each node has an installed build, or one of the words that are matched below.
    fn order(nodes: &[(&str, &str)], force: bool) -> Result<String, Refusal> {
        let node = |&(name, state): &(&str, &str)| {
            let build = state.replace("running ", "").replace("unready ", "");
            let installed = InstalledBinary { path: "/c".into(), is_running: build != state, build };
            let result = if state == "broken" { Err("/c does not run".into()) } else { Ok(installed) };
            let binary =
                Some(BinaryCheck { id: if state == "down" { "stale" } else { "id" }.into(), result });

            let report = (state != "older").then(|| NodeReport { binary, ..NodeReport::default() });
            let is_control_plane = name.starts_with("cp");
            NodeFacts {
                name: name.into(),
                is_machine: true,
                is_ready: !state.starts_with("unready"),
                is_control_plane,
                report,
                ..NodeFacts::default()
            }
        };

        let nodes = nodes.iter().map(node).collect();
        let facts = UpgradeFacts { id: "id".into(), origin: "cp2".into(), nodes, timeout_seconds: 60, force };
        Ok(plan(&facts)?.batches.concat().join(" "))
    }

    #[test]
    fn upgrade_takes_control_planes_first_and_omits_current_machines() {
        let nodes = [("a", "2"), ("b", "running 2"), ("cp1", "2"), ("cp2", "2")];
        assert_eq!(order(&nodes, false).unwrap(), "cp2 cp1 a");
    }

    #[test]
    fn upgrade_needs_same_working_build_everywhere() {
        for (state, cause) in [
            ("running 1", "is 1, not 2"),
            ("broken", "does not run"),
            ("unready 2", "runs 2, and is not Ready"),
            ("down", "not respond"),
            ("older", "by hand"),
        ] {
            let nodes = [("cp2", "2"), ("a", state)];
            let text = checked_text(order(&nodes, false).unwrap_err(), order(&nodes, true));
            assert!(text.contains(cause), "{text}");
        }
    }
}
