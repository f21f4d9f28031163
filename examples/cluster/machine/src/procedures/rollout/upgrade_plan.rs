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

    let own = facts.nodes.iter().find(|node| node.name == facts.origin);
    let own = own.ok_or_else(|| Refusal::Final(format!("the cluster has no Node {}", facts.origin)))?;
    let build = installed(own, facts).map_err(Refusal::Final)?.build.clone();

    let problems = Vec::from_iter(checked.iter().filter_map(|node| problem(node, &build, facts)));
    if !problems.is_empty() {
        return Err(Refusal::Final(problems.join("; ")));
    }
    if !absent.is_empty() && !facts.force {
        let causes = Vec::from_iter(absent.iter().map(|node| absence(node))).join("; ");
        return Err(Refusal::NeedsForce(format!("{causes}; --force skips such machines")));
    }

    let is_upgraded = |node: &NodeFacts| installed(node, facts).is_ok_and(|binary| binary.is_running);
    let unready = checked.iter().find(|node| is_upgraded(node) && !node.is_ready);
    if let Some(node) = unready.filter(|_| !facts.force) {
        let cause = format!("node {} runs {build}, and is not Ready", node.name);
        return Err(Refusal::NeedsForce(format!("{cause}; --force upgrades the others anyway")));
    }

    // A member that is down goes first, which keeps the quorum. Then comes the machine where the operator is.
    checked.retain(|node| !is_upgraded(node));
    checked.sort_by_key(|node| {
        let is_down = node.faults.contains(Reason::StoreUnavailable.row().name);
        let is_origin = node.name == facts.origin;
        (!node.is_control_plane && !is_origin, !is_down, !is_origin, &node.name)
    });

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

fn installed<'n>(node: &'n NodeFacts, facts: &UpgradeFacts) -> Result<&'n InstalledBinary, String> {
    let result = node.binary(&facts.id).ok_or_else(|| absence(node))?;
    result.as_ref().map_err(|cause| printable(&format!("node {}: {cause}", node.name)))
}

fn problem(node: &NodeFacts, target: &str, facts: &UpgradeFacts) -> Option<String> {
    match installed(node, facts) {
        Ok(InstalledBinary { path, build, .. }) => (build != target)
            .then(|| printable(&format!("node {}: {path} is {build}, not {target}", node.name))),
        Err(cause) => Some(cause),
    }
}

fn absence(node: &NodeFacts) -> String {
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
